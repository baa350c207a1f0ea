"""The pure core of workflows: outcomes go in, and requests come out. It has no I/O, task or clock.

Start reading at `run.py`, which is what a function calls. `execution.py` steps through the function and its branches
(`calls.py`). `planner.py` decides what to store and which steps to begin, from what the stream says (`history.py`).
`waits.py` sorts the open calls, and `remarks.py` has patches and reports. `board.py` decides which workflows a worker
loads, and `lines.py` holds them back behind a limit.
"""
