"""Functions that take a CRDT of any type, such as finding what has changed. Start reading at `value_changes.py`."""
