"""Checks, when an event is read, that no default stands in for a value in a way that gives a wrong event.

Start with `checking.py`. `shadows.py` clears most payloads in one pass in C. The others are examined for a renamed
field (`renamings.py`) and for a default that varies (`factories.py`).
"""
