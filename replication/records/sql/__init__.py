"""The SQLite index of records, and the checks of queries. Start at `index.py`."""
