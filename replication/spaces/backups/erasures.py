"""`keep_erasures`: a restored journal gets the erasures of the journals that it has replaced.

The hub keeps its key store, so it never reads a forgotten person again. But devices hear of an erasure only through
its *notice* in the journal. Without it, a device that was offline keeps the person, and gives the key to new devices.

A notice is copied with its id, so it counts once if a device brings it back too. A new notice would also erase what
was written after the person returned.
"""

import logging
from contextlib import closing, suppress
from pathlib import Path

from calliope.copying.manifest import JOURNAL
from calliope.errors import CalliopeError
from calliope.journal import Journal
from calliope.personal.forgetting import KeysDestroyed
from calliope.personal.key_file import KeyFile
from calliope.runtime.threads import run_in_thread
from calliope.shared_keys.events import PeopleForgotten
from calliope.shared_keys.forgotten import Forgotten
from calliope.shared_keys.stream import KeyStream
from replication.spaces.folder import Folder
from replication.spaces.nodes import HUB_ID

_log = logging.getLogger("calliope.hub")


async def keep_erasures(hub: Folder, space_id: str, name: str) -> None:
    """Copy the notices that the journal of a paused space lacks. Warn of erasures that only its keys show."""
    file, placed, replaced = hub.journal(space_id), _Known(), _Known()
    if await run_in_thread(file.exists):
        await placed.read(file)
    for earlier in await run_in_thread(lambda: sorted(hub.replaced(space_id).glob(f"*/space/{JOURNAL}"))):
        with suppress(CalliopeError):  # damage is the usual reason for a restore
            await replaced.read(earlier)
    if lost := [notice for notice in replaced.notices.values() if notice.id not in placed.notices]:
        await run_in_thread(hub.make_room, file)
        async with Journal.open(file) as journal:
            for notice in lost:  # one can name a thousand people
                await _stream_of(journal).write([notice], HUB_ID)
    if await run_in_thread(_destroyed, hub.keys(space_id)) - placed.key_ids - replaced.key_ids:
        _log.warning(
            "the restored journal of %s lacks erasures, so devices that have not heard of them keep these people:"
            " forget again each person forgotten since the backup",
            name,
        )


class _Known:
    """The notices of journals, by id, and the keys that these journals record as destroyed."""

    def __init__(self) -> None:
        self.notices: dict[bytes, PeopleForgotten] = {}
        self.key_ids: set[bytes] = set()

    async def read(self, file: Path) -> None:
        async with Journal.open(file, read_only=True) as journal:
            async for events, _ in _stream_of(journal).pages(0):
                self.notices |= {event.id: event for event in events if isinstance(event, PeopleForgotten)}
            record = Forgotten(journal.store, lambda stream_id: journal.event_stream(stream_id, KeysDestroyed))
            async for _, event in record.records(0):
                self.key_ids.update(map(bytes.fromhex, event.keys))


def _stream_of(journal: Journal) -> KeyStream:
    return KeyStream(journal.store, journal.now)


def _destroyed(file: Path) -> set[bytes]:
    with suppress(CalliopeError), closing(KeyFile(file, create=False)) as keys:  # the hub reports damaged keys
        return set(keys.destroyed_ids())
    return set()
