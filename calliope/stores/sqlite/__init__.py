"""The SQLite store: a journal in one file.

Start reading at `store.py`, which combines `writer.py` and `reader.py`. `schema.py` describes the tables;
`files/page_checksums.py` and `files/high_water_mark.py` explain how damage is detected. `search/` finds
records across streams, and `removal/` removes old events.
"""

lazy from calliope.stores.sqlite.lookout import POLL_IDLE_SECONDS, POLL_SECONDS
lazy from calliope.stores.sqlite.store import READERS_MAX, Durability, SqliteStore

__all__ = ["POLL_IDLE_SECONDS", "POLL_SECONDS", "READERS_MAX", "Durability", "SqliteStore"]
