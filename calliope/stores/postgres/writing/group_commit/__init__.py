"""Group commit across processes, for a journal with `group_commit=yes` in its URL.

Start reading at `protocol.py`.
"""
