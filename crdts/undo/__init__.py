"""Undo and redo of a replica's own changes.

Start reading at `history.py`. A *step* is the difference between two pictures of a value. Undoing it makes ordinary
operations, so other replicas need to know nothing about undo. `parts.py` takes pictures of any value, and `earlier.py`
limits them to what a step has touched. `cells.py` is for sets, registers and counters, and `sequences.py` with
`places.py` for texts and lists. `names.py` has what they share.
"""
