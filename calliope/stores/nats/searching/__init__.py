"""Searches across streams: `summaries.py` excludes blocks, `summariser.py` describes them, `backwards.py` reads.

Start reading at `summaries.py`.
"""
