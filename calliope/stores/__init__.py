"""Stores keep the records of a journal. `store.py` says all that the library asks of one, `opening.py` chooses one.

Start reading at `protocol.py` and `store.py`, then `memory/store.py`, the store that needs no database.
"""

from crdts.support.on_demand import offer as _offer

_offer(__name__, {})  # its modules, after a mere `import calliope`
