"""The connections of one view, and its reads. Start reading at `connections.py`."""
