"""Stores keep the records of a journal. `store.py` says all that the library asks of one, `opening.py` chooses one.

Start reading at `protocol.py` and `store.py`, then `memory/store.py`, the store that needs no database.
"""

lazy import calliope.stores.conditions
lazy import calliope.stores.memory
lazy import calliope.stores.protocol
lazy import calliope.stores.record
lazy import calliope.stores.replica_store
lazy import calliope.stores.searching
lazy import calliope.stores.sqlite
lazy import calliope.stores.store
lazy import calliope.stores.tail  # noqa: F401 - public modules
