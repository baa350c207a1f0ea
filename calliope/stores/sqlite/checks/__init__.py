"""Checks everything in a journal file: `pages.py` uses the checksums of pages, `contents.py` works without them.

Start reading at `pages.py`.
"""
