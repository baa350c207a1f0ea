"""The transaction of a batch: `guard.py` notices its early end, and `fence.py` keeps a rebuild in its schema.

Start reading at `guard.py`.
"""
