"""Copy snapshots: those of streams always, others only if positions mean the same in both journals."""

from collections.abc import Callable
from functools import partial

import msgspec

from calliope.copying.copied_reports import without_lost_erasures
from calliope.copying.errors import CopyDiffersError
from calliope.copying.place import NOTE_ID
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.notes import kind_of
from calliope.stores.protocol import EventStore, StoredSnapshot
from calliope.stores.restoring import UNFINISHED_ID

IDS_AT_ONCE = 256
"""The number of ids whose snapshots are saved together."""

BATCH_BYTES = 16 * 1024 * 1024
"""A batch is saved earlier if its states are larger than this, in bytes."""


class SnapshotCopier:
    """Copies the snapshots that the target lacks.

    Args:
        source: the store to copy from.
        target: the store to copy to.
        of_streams_only: leave out snapshots that do not belong to a plain stream.
        verify: read the saved snapshots back and compare them.

    Attributes:
        copied: the number of copied snapshots.
        left_out: the number of snapshots that were not copied: damaged ones, and those that may contain positions
            that mean something else in the target.
    """

    def __init__(self, source: EventStore, target: EventStore, *, of_streams_only: bool, verify: bool) -> None:
        self.copied = 0
        self.left_out = 0
        self._source = source
        self._target = target
        self._of_streams_only = of_streams_only
        self._verify = verify
        self._batch: list[StoredSnapshot] = []
        self._byte_count = 0

    async def drop_outdated(self, copied_at: int) -> None:
        """Delete what an earlier copy brought and the source has deleted since, such as an offset that was reset.

        Args:
            copied_at: when that copy ended. A newer snapshot was saved in the target itself, so it stays.
        """
        after = ""
        while snapshot_ids := await self._target.snapshot_ids(after=after, limit=IDS_AT_ONCE):
            after = snapshot_ids[-1]
            for snapshot_id in set(snapshot_ids) - {NOTE_ID, UNFINISHED_ID}:
                listed = {each.sequence_number for each in await self._source.list_snapshots(snapshot_id)}
                held = await self._target.list_snapshots(snapshot_id)
                is_outdated = any(each.sequence_number not in listed for each in held)
                if is_outdated and all(each.timestamp <= copied_at for each in held):
                    await self._target.delete_snapshots(snapshot_id, keep=0)

    async def run(self, on_progress: Callable[[int], None]) -> None:
        """Copy all snapshots; report the number of copied ones after each batch."""
        after = ""
        while snapshot_ids := await self._source.snapshot_ids(after=after, limit=IDS_AT_ONCE):
            after = snapshot_ids[-1]
            for snapshot_id in snapshot_ids:
                for listed in await self._wanted(snapshot_id):
                    await self._take(listed)
            await self._save()
            on_progress(self.copied)

    async def _take(self, listed: StoredSnapshot) -> None:
        number = listed.sequence_number
        snapshot = await self._source.load_snapshot(listed.snapshot_id, through=number)
        if snapshot is None or snapshot.sequence_number != number:
            return  # it was deleted in the meantime
        if snapshot.payload is None:
            self.left_out += 1
            return
        self._batch.append(await without_lost_erasures(snapshot, self._source) if self._of_streams_only else snapshot)
        self._byte_count += len(snapshot.payload)
        if self._byte_count >= BATCH_BYTES:
            await self._save()

    async def _wanted(self, snapshot_id: str) -> list[StoredSnapshot]:
        """Return the snapshots of an id, without their states, that the target lacks and may receive."""
        copied = kind_of(snapshot_id).copied
        if copied == "never":
            return []
        listed = await self._source.list_snapshots(snapshot_id)
        if self._of_streams_only and copied == "if exact":
            stream = await self._source.stream(snapshot_id, kind="plain")
            # NATS can lose events and keep their snapshots, which would pass for those of the next events.
            kept = [each for each in listed if stream is not None and each.sequence_number <= stream.sequence_number]
            self.left_out += len(listed) - len(kept)
            listed = kept
        held = await self._target.list_snapshots(snapshot_id)
        return [snapshot for snapshot in listed if snapshot not in held]

    async def _save(self) -> None:
        batch, self._batch, self._byte_count = self._batch, [], 0
        await submitted_in_order([partial(self._target.save_snapshot, snapshot) for snapshot in batch])
        self.copied += len(batch)
        if self._verify:
            for snapshot in batch:
                await self._check(snapshot)

    async def _check(self, snapshot: StoredSnapshot) -> None:
        found = await self._target.load_snapshot(snapshot.snapshot_id, through=snapshot.sequence_number)
        if found != snapshot:
            without = found and msgspec.structs.replace(found, payload=None)
            raise CopyDiffersError([f"snapshot {snapshot.snapshot_id!r} at {snapshot.sequence_number:,} is {without}"])
