"""Retention rules in the background (`retention.py`), and what finished work no longer needs (`finished.py`).

`unhandled.py` keeps what followers need, and `replicated.py` has the stricter rules for replicated streams.
Start reading at `retention.py`.
"""
