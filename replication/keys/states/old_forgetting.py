"""What only the operations of release 0.2.4 need. There, one log forgot the writes of other logs.

Such a log may have written on without knowing it: it is a *late writer*. Its later operations count. But a replica that
holds them cannot see from a snapshot how many earlier ones are forgotten, and keeps them. So each replica that does
know writes the operation `FORGET` again, for this writer only. Only the operations of a key show a late writer, not its
state. So a fact is stored before such a state is.

A cluster in which 0.2.4 never forgot a key has no `NOTICE`, and never writes such an operation.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

import anyio
import msgspec

from calliope.errors import JournalClosedError, JournalError
from calliope.flow.clock import Clock
from calliope.stores.replica_store import ReplicaStore
from crdts import CrdtError, VersionVector
from crdts.across_types.forgetting import Ending
from crdts.causality.wire import decode_integer, encode_integer
from replication.errors import MalformedStateError, StaleValueError
from replication.keys.states.endings import Endings
from replication.keys.states.key_state import KeyState

NOTICE = "\x01\x01calliope:forgetting"
"""A deleted key that 0.2.4 wrote before it first forgot a writer."""

NOTICES = (NOTICE, "\x01\x01calliope:ended logs")
"""The deleted keys with which 0.2.4 refused earlier releases. Readers do not see them."""

LATE = "late_writers"
"""The name of the fact: the msgpack map {key: {type name: {writer: [counter, total, …]}}}."""

PAGE_BYTES = 1024 * 1024
"""How much of the log to read at once."""

RETRY_SECONDS = 10.0
"""How long to wait after a commit has failed, for example because the disk is full."""

Late = Mapping[str, Endings]
"""The endings of some writers of one key, by type."""

_log = logging.getLogger(__name__)


class LateWriters:
    """Tells other replicas how far late writers are forgotten.

    Args:
        store: stores what is not told yet, as a fact.

    Attributes:
        untold: the writers of each key that may be late.
    """

    def __init__(self, store: ReplicaStore) -> None:
        self.untold: dict[str, Late] = {}
        self._store = store
        self._stored: dict[str, Late] = {}
        self._saving = anyio.Lock()
        self._added = anyio.Event()

    def recall(self, fact: bytes | None) -> None:
        """Take in what an earlier run has stored."""
        for key, types in msgspec.msgpack.decode(fact or b"\x80").items():
            self._stored[key] = {name: _decoded(plain) for name, plain in types.items()}
            self._add(key, self._stored[key])

    def take_from(self, state: KeyState) -> None:
        """Take the late writers that the latest operations of a key have shown."""
        if state.late:
            self._add(state.key, state.late)
            state.late = {}

    async def save(self) -> None:
        """Store the fact if it has changed."""
        if self.untold != self._stored or self._saving.locked():
            async with self._saving:
                untold = dict(self.untold)
                plain = {key: {name: _encoded(each) for name, each in late.items()} for key, late in untold.items()}
                await self._store.remember(LATE, msgspec.msgpack.encode(plain) if plain else None)
                self._stored = untold

    async def run(self, tell: Callable[[str, Late], Awaitable[None]], clock: Clock) -> None:
        """Call a function with the late writers of each key, until cancelled or the journal is closed."""
        while True:
            await self._added.wait()
            self._added = anyio.Event()
            try:
                await self._tell_all(tell)
            except JournalClosedError:
                raise
            except (JournalError, StaleValueError) as error:
                _log.warning("other replicas were not told what is forgotten of some keys; retrying: %s", error)
                await clock.sleep(RETRY_SECONDS)
                self._added.set()

    async def _tell_all(self, tell: Callable[[str, Late], Awaitable[None]]) -> None:
        for key, late in list(self.untold.items()):
            try:
                await tell(key, late)
            except (MalformedStateError, CrdtError) as error:  # the next start tries again
                _log.warning("other replicas were not told what is forgotten of key %r: %s", key, error)
                continue
            if self.untold[key] is late:
                del self.untold[key]
        await self.save()

    def _add(self, key: str, late: Late) -> None:
        self.untold[key] = joined(self.untold.get(key, {}), late)
        self._added.set()


def joined(one: Late, other: Late) -> dict[str, Endings]:
    """Return the later ending of each writer."""
    both = dict(one)
    for name, endings in other.items():
        known = both.get(name, {})
        both[name] = {**known, **{writer: max(last, known.get(writer, last)) for writer, last in endings.items()}}
    return both


async def forgotten_in_earlier_types(store: ReplicaStore, ours: KeyState, theirs: KeyState, cut: VersionVector) -> Late:
    """Return the late writers that a snapshot lacks although their entries after its cut change only other types.

    A state knows the last entry of each writer for the whole key, not for each type. So only the log shows this.

    Args:
        store: the store of the journal.
        ours: the state of a key here.
        theirs: its state in the snapshot.
        cut: the cut of the snapshot.
    """
    if len(ours.versions()) < 2:
        return {}
    writers = [writer for writer, number in ours.entries.items() if 0 < cut[writer] < number <= store.vector[writer]]
    lacking = ours.lacking_in(theirs, writers)
    changed = await _changed_after(store, ours.key, cut) if lacking else set()
    found: dict[str, dict[str, Ending]] = {}
    for name, endings in lacking.items():
        for writer, ending in endings.items():
            if (name, writer) not in changed and store.floor[writer] <= cut[writer]:  # else the log may lack a change
                found.setdefault(name, {})[writer] = ending
    return found


async def _changed_after(store: ReplicaStore, key: str, cut: VersionVector) -> set[tuple[str, str]]:
    """Return the types and writers of the changes of a key that the log has after a version."""
    changed: set[tuple[str, str]] = set()
    position, is_complete = 0, False
    while not is_complete:
        page = await store.read_log(have=cut, after=position, bytes_max=PAGE_BYTES)
        for entry in page.entries:
            with suppress(msgspec.MsgspecError, ValueError, RecursionError):  # no state contains such an entry
                changes = entry.changes if entry.kind == "operations" else ()
                changed.update((item.type_name, c.writer) for c in changes if c.stream_id == key for item in c.items)
        position, is_complete = page.through, page.complete
    return changed


def _encoded(endings: Endings) -> dict[str, list[int | bytes]]:
    return {writer: [last.counter, *map(encode_integer, last.totals)] for writer, last in endings.items()}


def _decoded(plain: Mapping[str, list[int]]) -> Endings:
    return {writer: Ending(last[0], tuple(map(decode_integer, last[1:]))) for writer, last in plain.items()}
