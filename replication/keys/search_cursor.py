"""`SearchCursor`: where the search for deleted keys continues, if no run is long enough for all of it."""

from calliope.stores.replica_store import ReplicaStore

SEARCH_CURSOR = "search_cursor"
"""The name of the fact: the last key that was searched, in UTF-8. It exists only while a search is unfinished."""


class SearchCursor:
    """Keeps a place among the stored keys from run to run. A lost or outdated place only delays the search.

    Args:
        store: stores the place as a fact.

    Attributes:
        after: the search continues after this key; "": with the first key; None: no search is unfinished.
    """

    def __init__(self, store: ReplicaStore) -> None:
        self.after: str | None = None
        self._store = store

    def recall(self, fact: bytes | None) -> None:
        """Take in what an earlier run has stored."""
        self.after = None if fact is None else fact.decode(errors="replace")

    async def move_to(self, after: str | None) -> None:
        """Store a place, unless it is stored already."""
        if after != self.after:
            await self._store.remember(SEARCH_CURSOR, None if after is None else after.encode())
            self.after = after
