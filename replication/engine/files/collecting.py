"""`Collector`: deletes the files that no record refers to. A new reference ends each of its three steps.

1. A version without a reference becomes stable. So no member shows one any more, and their offline copies have arrived.
2. `keep_seconds` pass: for an open form, a file that is not attached yet, or a record that comes back from a backup.
3. The version of that time becomes stable. So all that members have stored meanwhile has arrived.
   A keeper first writes an entry, its *roll call*. In a quiet space, absent writers would already hold that version.

A mirror skips a reference that is added and removed at once, although a member may have copied it in between. So the
collector also searches each new log entry, and repeats the third step after a snapshot, which brings no entries.

`hub free-files` lets the files that are unused skip the second step. The hub counts these requests in a key, from which
its devices learn of them.
"""

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import msgspec
from anyio.lowlevel import checkpoint

from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.engine.files.folder import FREE_EARLY
from replication.engine.files.references import named_by
from replication.engine.files.stock import Stock

_NOTE = "unused.json"


class _Batch(msgspec.Struct):
    """Files that wait until a version is stable."""

    ids: set[str] = set()
    version: dict[str, int] = {}


class _Steps(msgspec.Struct):
    """The files in each step; for the second, since when. The `hurried` ones skip it. `searched` names log entries.

    `request_count` says how many requests of the hub a device has heeded.
    """

    first: _Batch = msgspec.field(default_factory=_Batch)
    second: dict[str, float] = {}
    third: _Batch = msgspec.field(default_factory=_Batch)
    hurried: set[str] = set()
    searched: dict[str, int] = {}
    request_count: int = 0


class Collector:
    """Takes unused files through the steps, which outlast a restart. `call_roll` returns False if it cannot write.

    Attributes:
        on_request: awaited when an operator has asked to free files, before that request is deleted.
    """

    def __init__(
        self, stock: Stock, store: ReplicaStore, keep_seconds: float, call_roll: Callable[[], Awaitable[bool]]
    ) -> None:
        self._stock, self._store, self._keep_seconds, self._call_roll = stock, store, keep_seconds, call_roll
        self.on_request: Callable[[], Awaitable[object]] = checkpoint
        self._steps = _Steps()
        self._change_count = self._saved_count = 0
        self._looked_at = time.time()

    async def load(self) -> None:
        """Read the stored steps. They begin again if the journal has lost their versions, as in a restore."""
        with suppress(msgspec.DecodeError):
            steps = msgspec.json.decode(await self._stock.on_disk(self._stock.folder.read_note, _NOTE), type=_Steps)
            versions = steps.first.version, steps.third.version, steps.searched
            if all(self._store.vector.descends(VersionVector(each)) for each in versions):
                self._steps = steps
            else:
                self._change_count += 1

    @property
    def due_at(self) -> float:
        """When the second step of a file ends, in seconds since 1970; infinity while only members can bring news."""
        steps = self._steps
        due_at = inf if steps.third.ids else min(steps.second.values(), default=inf) + self._keep_seconds
        return due_at if due_at > self._looked_at else inf

    def spare(self, file_id: str) -> None:
        """End the steps of a file."""
        steps = self._steps
        if steps.second.pop(file_id, None) is not None:
            self._change_count += 1
        for ids in (steps.first.ids, steps.third.ids, steps.hurried):
            if file_id in ids:
                ids.remove(file_id)
                self._change_count += 1

    def search(self, entry: LogEntry) -> None:
        """Spare the files that an entry names, unless a start reads that entry again."""
        if self._stock.unused and entry.number > self._steps.searched.get(entry.log_id, 0):
            for file_id in named_by(entry):
                self.spare(file_id)

    def repeat_third_step(self) -> None:
        """Let the files in the third step wait for a newer version."""
        if self._steps.third.ids:
            self._steps.second.update(dict.fromkeys(self._steps.third.ids, 0.0))
            self._steps.third = _Batch()
            self._change_count += 1

    async def heed_requests(self, count: int, catch_up: Callable[[], Awaitable[None]]) -> None:
        """Hurry the unused files if the hub's count of requests is new."""
        steps, stock = self._steps, self._stock
        if count != steps.request_count:
            await catch_up()
            steps.hurried |= stock.unused - stock.unsent  # an unsent file has no other copy, and may be in an open form
            steps.request_count = count
            if stock.held or stock.parts:  # otherwise there may be no folder for the note
                self._change_count += 1

    async def collect(self, stable: VersionVector, catch_up: Callable[[], Awaitable[None]]) -> None:
        """Take the steps that are possible now. `catch_up` lets the stock see all entries, the stable ones too."""
        steps, stock, searched = self._steps, self._stock, self._store.vector
        marker, self._looked_at = stock.folder.path / FREE_EARLY, time.time()
        with stock.folder.storage_errors():
            is_hurried = marker.exists()
        if stock.unused or is_hurried:
            await catch_up()
            steps.searched = searched.to_dict()
            if is_hurried:
                await self.on_request()
                steps.hurried |= stock.unused
                self._change_count += 1
            while not stock.unreadable and await self._step(stable):
                self._change_count += 1
        await self.save()
        if is_hurried:
            await stock.on_disk(marker.unlink, missing_ok=True)

    async def save(self) -> None:
        """Store the steps if they have changed."""
        if self._saved_count != self._change_count:
            async with self._stock.naming:
                count, text = self._change_count, msgspec.json.encode(self._steps)
                await self._stock.on_disk(self._stock.folder.write_note, _NOTE, text)
                self._saved_count = count

    async def _step(self, stable: VersionVector) -> bool:
        """Move one batch of files on, and return whether there was one."""
        steps, stock, now = self._steps, self._stock, time.time()
        if steps.third.ids and stable.descends(VersionVector(steps.third.version)):
            for file_id in [*steps.third.ids]:
                await stock.delete(file_id, lambda each: each in steps.third.ids)
                self.spare(file_id)
        elif not steps.third.ids and self._rested(now) and await self._call_roll():
            rested = self._rested(now)
            steps.third = _Batch(rested, self._store.vector.to_dict())
            steps.second = {each: since for each, since in steps.second.items() if each not in rested}
        elif steps.first.ids and stable.descends(VersionVector(steps.first.version)):
            steps.second.update(dict.fromkeys(steps.first.ids, now))
            steps.first = _Batch()
        elif not steps.first.ids and (new := stock.unused.difference(steps.second, steps.third.ids)):
            steps.first = _Batch(new, self._store.vector.to_dict())
        else:
            return False
        return True

    def _rested(self, now: float) -> set[str]:
        steps, latest = self._steps, now - self._keep_seconds
        return {each for each, since in steps.second.items() if since <= latest or each in steps.hurried}
