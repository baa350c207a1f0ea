"""`RemovingStore`: what a store offers in addition so that a journal can archive or delete old events.

A removed event leaves a gap that readers can tell from damage. A stream that lost its first events keeps its numbers.
Its last event always stays, because it shows the stream's version. Only `delete_stream` removes a whole stream.

A reader must not take what is left for everything. So a read that starts before removed events of a selected stream
raises `EventsRemovedError`, unless its `Selection` has `skip_removed`. Streams that were deleted as a whole are skipped
without an error.

`calliope.testing.RemovingStoreContract` tests these promises.
"""

from typing import Protocol, runtime_checkable

from calliope.errors import ReadOnlyJournalError
from calliope.limits import POSITION_MAX
from calliope.stores.protocol import EventStore
from calliope.stores.read_only import ReadOnlyStore

__all__ = ["RemovingStore"]


@runtime_checkable
class RemovingStore(EventStore, Protocol):
    """An event store that can remove events of plain streams.

    Both methods work in small steps, so that other writers do not wait. After an error, a cancellation or the end of
    the process, a part of the events may be left; call again to continue.
    """

    async def remove_events(self, stream_id: str, *, through: int) -> int:
        """Remove the first events of a plain stream durably, and free their space.

        The last event of the stream stays. Events that are stored together, such as those of one request, are removed
        together: if one of them stays, all of them stay, even those up to `through`. Positions and numbers of all other
        events do not change. The ids of the removed events are forgotten.

        Args:
            stream_id: the stream.
            through: the sequence number of the last event to remove.

        Returns:
            The sequence number of the last removed event of this stream, 0 if no event was ever removed.

        Raises:
            StreamKindError: the stream is replicated; nothing was removed.
            ValueError: the number is negative or above `POSITION_MAX`; nothing was removed.
        """
        ...

    async def delete_stream(self, stream_id: str, *, last_position: int = POSITION_MAX) -> bool:
        """Delete a plain stream durably: its events, its snapshots and its id.

        The next event that is persisted to this id has number 1.

        Args:
            stream_id: the stream.
            last_position: leave the stream alone if it has an event after this position. Each step checks this
                atomically, so an event that another writer appends meanwhile is never deleted.

        Returns:
            Whether the stream does not exist any more. It also stays if it contains the newest event of the journal:
            positions are never used again, so append an event to another stream first.

        Raises:
            StreamKindError: the stream is replicated; nothing was removed.
            ValueError: the number is negative or above `POSITION_MAX`; nothing was removed.
        """
        ...


def checked_removing(store: EventStore) -> RemovingStore:
    """Return a store as one that can remove events.

    Raises:
        ReadOnlyJournalError: it is open for reading only.
        TypeError: this kind of store cannot remove events.
    """
    if isinstance(store, ReadOnlyStore):
        raise ReadOnlyJournalError(f"journal {store.journal_id} is open for reading only; nothing was removed")
    if not isinstance(store, RemovingStore):
        raise TypeError(f"{type(store).__name__} cannot remove events")
    return store
