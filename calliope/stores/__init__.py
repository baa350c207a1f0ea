"""Stores keep the records of a journal. `store.py` says all that the library asks of one, `opening.py` chooses one.

Start reading at `protocol.py` and `store.py`, then `memory/store.py`, the store that needs no database.
"""

lazy from calliope.stores import conditions, memory, protocol, record, replica_store, searching, sqlite, store, tail  # noqa: F401 - public modules
