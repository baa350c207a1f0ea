"""The copies of a document that Python reads and changes.

copies.py   the `Doc` that Python gets, and its checks; start here. originals.py keeps its values exact
drafts.py   the copy that an `edit` block changes; templates.py compares its imports with what is stored
removals.py refuses a shared type that the block has removed
roots.py    warns of a root that is opened as the wrong type
"""
