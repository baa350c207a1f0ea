"""Stores keep the records of a journal. `protocol.py` says what a store must do, `opening.py` chooses one for a URL.

Start reading at `protocol.py`, then `memory/store.py`, the store that needs no database.
"""

from crdts.support.on_demand import offer as _offer

_offer(__name__, {})  # its modules, after a mere `import calliope`
