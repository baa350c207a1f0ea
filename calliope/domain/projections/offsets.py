"""Offset stores for at-least-once projections: `JournalOffsets` uses the journal, and you can write your own.

Offsets are stored as snapshots, not as events in a separate stream. Such a stream would grow with every batch, and each
new event would wake every live reader of the journal, including the projection itself. A snapshot is one row, and older
ones are deleted. If it is lost, the one before it counts: some events are handled again, but none is missed.
"""

from collections import Counter
from contextlib import AbstractAsyncContextManager
from typing import Protocol, runtime_checkable

from calliope.domain.reacting.leader_election import Turn, queued
from calliope.flow import Clock
from calliope.journal import Journal
from calliope.limits import checked_number

_KEPT = 2
"""The number of snapshots to keep for an offset: if the newest is damaged, there is another one."""

_SAVES_PER_CLEANUP = 32
"""Older snapshots are deleted with the first save and then with every so many, because that takes a second commit."""


class OffsetStore(Protocol):
    """Stores the offset (checkpoint) of each projection.

    A store outside the journal should be a `LineageStore` too. Otherwise it does not notice that the journal was
    replaced or restored. If the position is then after the journal's last one, the projection refuses to run; otherwise
    it continues there and can miss events. So delete the positions in that case.
    """

    async def load_offset(self, name: str) -> int:
        """Return the position that was last saved for a name; 0 if there is none."""
        ...

    async def save_offset(self, name: str, position: int) -> None:
        """Save a position durably. After cancellation either this position or the last one is saved."""
        ...


@runtime_checkable
class LineageStore(Protocol):
    """An offset store that also stores which journal a position belongs to.

    If the journal was deleted, restored from a backup or replaced by another one, the projection then refuses to run,
    with an instruction. Positions that were saved without a lineage are accepted once.
    """

    async def load_lineage(self, name: str) -> str | None:
        """Return the lineage that was last saved for a projection's name, or None."""
        ...

    async def save_lineage(self, name: str, lineage: str) -> None:
        """Save a text of at most 200 characters durably. The position follows with `save_offset`."""
        ...


@runtime_checkable
class Queueing(Protocol):
    """An offset store with a queue, so that only one process at a time handles events."""

    def queued(self, name: str, clock: Clock) -> AbstractAsyncContextManager[Turn]:
        """Queue for the turn of a projection while the block runs."""
        ...


class JournalOffsets:
    """Stores offsets next to the events, as snapshots of the journal.

    Args:
        journal: the journal that the projection reads, or another one. It must be open whenever this is used.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._saves = Counter[str]()

    async def load_offset(self, name: str) -> int:
        """Return the position that was last saved for a name; 0 if there is none."""
        snapshot = await self._journal.snapshots.load_snapshot(_snapshot_id(name), int)
        return 0 if snapshot is None else snapshot.state

    async def save_offset(self, name: str, position: int) -> None:
        """Save a position durably. If several are saved, the highest counts."""
        checked_number("position", position)
        keep = None if self._saves[name] % _SAVES_PER_CLEANUP else _KEPT
        await self._journal.snapshots.save_snapshot(_snapshot_id(name), position, sequence_number=position, keep=keep)
        self._saves[name] += 1

    async def load_lineage(self, name: str) -> str | None:
        """Return which other journal the offset belongs to; None: it belongs to this one, or that is not known."""
        snapshot = await self._journal.snapshots.load_snapshot(_lineage_id(name), str)
        return None if snapshot is None else snapshot.state

    async def save_lineage(self, name: str, lineage: str) -> None:
        """Save which journal the offset belongs to. An offset in its own journal is restored and deleted with it."""
        if not lineage.startswith(self._journal.id):
            await self._journal.snapshots.save_snapshot(_lineage_id(name), lineage, sequence_number=1)

    def queued(self, name: str, clock: Clock) -> AbstractAsyncContextManager[Turn]:
        """Queue for the turn of a projection while the block runs."""
        return queued(self._journal, f"projection {name}", clock)


def _snapshot_id(name: str) -> str:
    return f"calliope:projection:{name}"


def _lineage_id(name: str) -> str:
    return f"calliope:lineage:{name}"
