"""Removes old events from a journal file: `steps.py` deletes them, and `gaps.py` records the gaps that they leave.

Start reading at `steps.py`.
"""
