"""The copies of a document that Python reads and changes.

copies.py   the `Doc` that Python gets, and its checks; originals.py keeps its values exact
drafts.py   the copy that an `edit` block changes; templates.py compares its imports with what is stored
"""
