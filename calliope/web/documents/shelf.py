"""`Shelf`: keeps lists of entries for documents, in streams of a journal or in keys of a node."""

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

PART_BYTES = 512 * 1024
"""Larger entries are stored in parts, because an event and an operation have a limit."""

PRESENCE_SECONDS = 60.0
"""After this time, the presence that a process has left on a shelf is ignored and deleted."""

NOBODY = b"\0"
"""The presence of a process without clients."""

CHANGE, STATE, DELETED = "change", "state", "deleted"


class OvertakenError(Exception):
    """A list has an entry that the writer has not seen. Nothing was written."""


class Entry(NamedTuple):
    """An element of a list.

    Attributes:
        id: unique in its list.
        kind: `CHANGE`; `STATE`: a whole document; `DELETED`: the document was deleted.
        data: a Yjs update.
        label: describes a saved version, or names the restores that the entry contains.
        timestamp: when it was added, in microseconds since 1970 UTC.
    """

    id: str
    kind: str
    data: bytes
    label: str
    timestamp: int


class Shelf(Protocol):
    """Lists of entries that several processes share. The id of a list is the id of its stream, or its key."""

    def now(self) -> int:
        """Return the time in microseconds since 1970 UTC."""
        ...

    async def read(self, list_id: str, known: Sequence[Entry] = ()) -> list[Entry]:
        """Return the durable entries of a list, the oldest first. `known`, an earlier result, saves work."""
        ...

    async def heads(self, list_id: str) -> list[Entry]:
        """Return the entries of a list without their data."""
        ...

    async def data_of(self, list_id: str, entry_id: str) -> bytes | None:
        """Return the data of an entry from `heads`, or None if it is gone."""
        ...

    async def add(
        self,
        list_id: str,
        kind: str,
        data: bytes,
        *,
        label: str = "",
        replacing: Sequence[Entry] = (),
        seen: Sequence[Entry] | None = None,
    ) -> Entry:
        """Add an entry durably. Only then remove `replacing`, which are the first entries of a result of `read`.

        Raises:
            OvertakenError: `seen`, a result of `read` or `heads`, lacks an entry that this journal or node has.
        """
        ...

    async def watch(self, list_id: str, known: Sequence[Entry], on_change: Callable[[], object]) -> None:
        """Call a function whenever a list may have changed since `read` returned `known`, until cancelled."""
        ...

    async def names(self, prefix: str) -> list[str]:
        """Return the sorted ids that begin with a prefix, except those of lists that have a `DELETED` entry."""
        ...

    async def exchange_presence(self, list_id: str, own: bytes, *, is_new: bool) -> list[bytes]:
        """Share the presence of this process, and return that of the others. `is_new`: `own` has changed."""
        ...

    async def delete_presence(self, list_id: str, *, may_be_coming: bool = False) -> None:
        """Delete the presence of all processes. `may_be_coming`: a write of it may be under way, which no read sees."""
        ...


def parts_of(data: bytes) -> list[bytes]:
    """Return the parts in which to store the data of an entry; at least one."""
    return [data[start : start + PART_BYTES] for start in range(0, len(data) or 1, PART_BYTES)]
