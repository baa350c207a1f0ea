"""Removes old events. `steps.py` deletes rows and records that; `removed.py` reads the records for readers.

Start reading at `steps.py`.
"""
