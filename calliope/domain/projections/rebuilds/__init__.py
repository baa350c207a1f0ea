"""Building a view again, and the requests for that.

Start reading at `rebuild.py`. `requests.py` lets any process ask for a rebuild, and `verify.py` compares a view with a
fresh copy.
"""
