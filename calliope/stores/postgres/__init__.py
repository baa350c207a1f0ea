"""The PostgreSQL store: a journal in the tables of one schema.

Start reading at `store.py`, which combines `writing/` and `reading/`. `schema.py` describes the tables; `listener.py`
explains how live queries learn of new events. `client/` talks to the server, and `replica/` has the log of a replica.
`removing/` deletes old events, and `history.py` notices when a server has lost commits. `standby.py` waits for a
server that is only behind.
"""

from importlib import import_module
from typing import Any

__all__ = ["IDLE_SECONDS", "PostgresStore"]

IDLE_SECONDS: float
PostgresStore: Any


def __getattr__(name: str) -> Any:
    """Import the store only when it is used. It needs psycopg 3, but views and relays use `client/` with any driver."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.store"), name)
