"""The memory store: a journal that ends with its process. Start reading at `store.py`."""

lazy from calliope.stores.memory.store import MemoryStore

__all__ = ["MemoryStore"]
