"""Keeps the states of aggregates and processes apart from each other, and from their callers.

Start reading at `evolution.py`, which creates, evolves and copies the states.
`code.py` tells which snapshots fit the code.
"""
