"""Bringing a replica up to date with states instead of old log entries.

Begin with `source.py` (the sender) and `target.py` (the receiver).
"""
