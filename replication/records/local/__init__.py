"""The backend of records in the process that runs the node.

Start reading at `backend.py`. `session.py` turns changes of records into updates of their keys.
"""
