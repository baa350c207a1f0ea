"""The PostgreSQL store: a journal in the tables of one schema.

Start reading at `store.py`, which combines `writing/` and `reading/`. `schema.py` describes the tables; `listener.py`
explains how live queries learn of new events. `client/` talks to the server, and `replica/` has the log of a replica.
`removing/` deletes old events, and `history.py` notices when a server has lost commits. `standby.py` waits for a
server that is only behind.
"""

# The store needs psycopg 3, but views and relays use `client/` with any driver.
lazy from calliope.stores.postgres.store import IDLE_SECONDS, PostgresStore

__all__ = ["IDLE_SECONDS", "PostgresStore"]
