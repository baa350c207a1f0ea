"""Lanes let many callers share one connection: `commit_lane.py` for writes, `read_lane.py` for reads.

Start reading at `commit_lane.py`.
"""
