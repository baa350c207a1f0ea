"""What operators need of a running node: `readiness.py`, `departure.py` and `silent_members.py`."""
