"""Retention rules in the background (`retention.py`), and what finished work no longer needs (`finished.py`).

Start reading at `retention.py`.
"""
