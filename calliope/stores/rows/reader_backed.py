"""`ReaderBacked`: the read methods of a store whose readers run in threads, each with its own connection."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from calliope.stores.protocol import Page, StoredSnapshot, StreamKind, StreamSummary
from calliope.stores.record import Selection, StoredRecord, StoredType


class Reader(Protocol):
    """Reads from one connection. Each method implements the `EventStore` method with a similar name."""

    def stream_page(self, stream_id: str, after: int, limit: int, kind: StreamKind | None = None) -> Page:
        """Return records of one stream."""
        ...

    def all_page(self, selection: Selection, after: int, limit: int) -> Page:
        """Return records of all streams."""
        ...

    def request(self, stream_id: str, event_id: str) -> list[StoredRecord] | None:
        """Return the records of a request."""
        ...

    def stream(self, stream_id: str, kind: StreamKind | None = None) -> StreamSummary | None:
        """Return the summary of a stream."""
        ...

    def streams(self, prefix: str, after: str, limit: int) -> list[StreamSummary]:
        """Return summaries of streams."""
        ...

    def snapshot(self, snapshot_id: str, through: int) -> StoredSnapshot | None:
        """Return the newest snapshot."""
        ...

    def since_snapshot(self, stream_id: str, through: int, limit: int) -> tuple[StoredSnapshot | None, Page]:
        """Return the newest snapshot and the events after it."""
        ...

    def snapshots(self, snapshot_id: str) -> list[StoredSnapshot]:
        """Return snapshots without payloads."""
        ...

    def snapshot_ids(self, after: str, limit: int) -> list[str]:
        """Return ids that have snapshots."""
        ...

    def stored_types(self) -> dict[int, StoredType]:
        """Return the types of all events that were ever stored, by their numbers."""
        ...


class ReaderBacked[R: Reader]:
    """Implements the read methods with the readers that `_read` provides."""

    async def _read[T](self, read: Callable[[R], T]) -> T:
        raise NotImplementedError

    def _read_page(self, read: Callable[[R], Page]) -> Awaitable[Page]:
        """Read a page that may be for a live reader."""
        return self._read(read)

    async def read_stream(self, stream_id: str, *, after: int, limit: int, kind: StreamKind | None = None) -> Page:
        """Return records of one stream; see `EventStore.read_stream`."""
        return await self._read_page(lambda reader: reader.stream_page(stream_id, after, limit, kind))

    async def read_all(self, selection: Selection, *, after: int, limit: int) -> Page:
        """Return records of all streams; see `EventStore.read_all`."""
        return await self._read_page(lambda reader: reader.all_page(selection, after, limit))

    async def request(self, stream_id: str, event_id: str) -> list[StoredRecord] | None:
        """Return the records of the request with an event id in a plain stream, or None."""
        return await self._read(lambda reader: reader.request(stream_id, event_id))

    async def stream(self, stream_id: str, *, kind: StreamKind | None = None) -> StreamSummary | None:
        """Return the summary of a stream; see `EventStore.stream`."""
        return await self._read(lambda reader: reader.stream(stream_id, kind))

    async def streams(self, *, prefix: str, after: str, limit: int) -> list[StreamSummary]:
        """Return summaries of streams; see `EventStore.streams`."""
        return await self._read(lambda reader: reader.streams(prefix, after, limit))

    async def load_snapshot(self, snapshot_id: str, *, through: int) -> StoredSnapshot | None:
        """Return the newest snapshot; see `EventStore.load_snapshot`."""
        return await self._read(lambda reader: reader.snapshot(snapshot_id, through))

    async def read_since_snapshot(
        self, stream_id: str, *, through: int, limit: int
    ) -> tuple[StoredSnapshot | None, Page]:
        """Return the newest snapshot and the events after it; see `EventStore.read_since_snapshot`."""
        return await self._read(lambda reader: reader.since_snapshot(stream_id, through, limit))

    async def list_snapshots(self, snapshot_id: str) -> list[StoredSnapshot]:
        """Return snapshots without payloads; see `EventStore.list_snapshots`."""
        return await self._read(lambda reader: reader.snapshots(snapshot_id))

    async def snapshot_ids(self, *, after: str, limit: int) -> list[str]:
        """Return ids that have snapshots; see `EventStore.snapshot_ids`."""
        return await self._read(lambda reader: reader.snapshot_ids(after, limit))

    async def type_names(self) -> set[str]:
        """Return the type names of all events that were ever stored."""
        return {each.name for each in (await self._read(lambda reader: reader.stored_types())).values()}
