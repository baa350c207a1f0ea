"""The memory store: a journal that ends with its process. Start reading at `store.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from calliope.stores.memory.store import MemoryStore

_offer(__name__, {".store": "MemoryStore"})

__all__ = ["MemoryStore"]
