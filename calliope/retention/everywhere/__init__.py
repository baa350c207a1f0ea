"""The journal's part in deleting replicated events on all replicas. The node's part is in `replication/deleting/`.

deleter.py       chooses the events of one call, and hands them to the node; start reading here
deleted_rows.py  removes the rows that a deletion of any replica names, and tells readers through the ledger
"""
