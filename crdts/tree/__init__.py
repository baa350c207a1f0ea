"""`Tree` and its parts. Start reading at `tree.py`, and then `placements.py`."""

lazy from crdts.tree.tree import DELETION_BYTES_MAX, Tree

__all__ = ["DELETION_BYTES_MAX", "Tree"]
