"""`Forgotten`: reads and writes the plain stream `calliope:forgotten`, whatever else was put there.

Earlier releases let HTTP clients and imports write to this stream. Such a foreign event names no keys here: an error
would keep the journal closed for ever. If a client made the stream a replicated one, a spare stream takes its place.
"""

import logging
from collections.abc import AsyncIterator, Callable

import msgspec

from calliope.events.payload import stored_type_of
from calliope.personal.forgetting import STREAM_ID, KeysDestroyed
from calliope.personal.key_store import KEY_ID_BYTES
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.store import Store
from calliope.streams.decoding import UNDECODED
from calliope.streams.event_stream import EventStream
from calliope.streams.reading import live_source, stored_source

SPARE_ID = "calliope:forgotten:plain"

_TYPE = stored_type_of(KeysDestroyed)


_logger = logging.getLogger(__name__)


class Forgotten:
    """The record of the keys that must not exist; see `ForgottenStream`.

    Args:
        store: the store of the journal.
        stream_of: returns the handle on a stream.
    """

    def __init__(self, store: Store, stream_of: Callable[[str], EventStream[KeysDestroyed]]) -> None:
        self._store = store
        self._stream_of = stream_of

    @property
    def setbacks(self) -> int:
        """How often the store has lost its newest events."""
        return len(self._store.tail.setbacks)

    async def persist(self, event: KeysDestroyed, /) -> None:
        """Store an event durably."""
        await self._stream_of(await self._stream_id()).persist(event)

    async def version(self) -> int:
        """Return the sequence number of the last event, or 0."""
        summary = await self._store.stream(await self._stream_id(), kind="plain")
        return 0 if summary is None else summary.sequence_number

    async def records(self, after: int, /) -> AsyncIterator[tuple[StoredRecord, KeysDestroyed]]:
        """Yield one record and its event for each sequence number after `after`."""
        selection = Selection(stream_id=await self._stream_id(), kind="plain")
        async for record in stored_source(self._store, selection, after, None, UNDECODED):
            yield record, _decoded(record)

    async def wait(self, after: int) -> None:
        """Return when there is an event after a sequence number, or a peer has sent a foreign event."""
        stream_id = await self._stream_id()
        waited = live_source(self._store, Selection(stream_id=stream_id, kind="plain"), after, UNDECODED)
        if stream_id == STREAM_ID and not after:
            foreign = Selection(stream_id=STREAM_ID, kind="replicated")
            if await self._store.stream(STREAM_ID, kind="plain") is None:
                waited = waited.merge(live_source(self._store, foreign, 0, UNDECODED))
        await waited.run_first()

    async def _stream_id(self) -> str:
        summary = await self._store.stream(STREAM_ID)
        if summary is None or summary.kind == "plain" or await self._store.stream(STREAM_ID, kind="plain"):
            return STREAM_ID
        return SPARE_ID


def _decoded(record: StoredRecord) -> KeysDestroyed:
    try:
        if record.type == _TYPE:
            event = msgspec.msgpack.decode(record.payload, type=KeysDestroyed)
            if all(len(bytes.fromhex(key_id)) == KEY_ID_BYTES for key_id in event.keys):
                return event
        reason = "it is not a list of destroyed keys"
    except ValueError as error:
        reason = str(error)
    _logger.warning("event %d of %s is foreign and is ignored: %s", record.sequence_number, record.stream_id, reason)
    return KeysDestroyed((), subjects="")
