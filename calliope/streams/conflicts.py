"""Conflicts: events that arrive in a replicated stream concurrent to the events that a handle had observed.

A handle that follows its stream observes an event at the moment when it arrives. So "not observed" would depend on
which reader reads first, but the records before an event in the stream do not. Therefore an arriving record is a
conflict if its writer had not observed some earlier record of the stream that the handle has observed.

A record that was stored before the caller asked for conflicts is a conflict as long as the handle has not observed
it.
"""

from collections.abc import Sequence

from calliope.events.recorded_event import RecordedEvent
from calliope.flow.inlet import Inlet
from calliope.streams.observing import Observed
from crdts import VersionVector


class ConflictInlet[E]:
    """Returns only those records of a stream that are conflicts.

    Args:
        inlet: returns all records of the stream from some point on.
        observed: the events that the handle has observed; it keeps growing.
        before: the events that the handle had observed when the caller asked for conflicts.
        position: the last position of the journal at that time.
        replica_id: the replica id of the handle.
    """

    def __init__(
        self,
        inlet: Inlet[RecordedEvent[E]],
        observed: Observed,
        before: VersionVector,
        position: int,
        replica_id: str,
    ) -> None:
        self._inlet = inlet
        self._observed = observed
        self._before = before
        self._position = position
        self._replica_id = replica_id
        self._passed = before
        self._written = before

    async def pull(self, limit: int, /) -> Sequence[RecordedEvent[E]]:
        """Return the next conflicts; see `Inlet.pull`."""
        while records := await self._inlet.pull(limit):
            conflicts = [record for record in records if self._passes(record)]
            if conflicts:
                return conflicts
        return ()

    async def aclose(self) -> None:
        """Close the inlet."""
        await self._inlet.aclose()

    def _passes(self, record: RecordedEvent[E]) -> bool:
        version = record.version
        is_ours = record.replica_id == self._replica_id
        is_conflict = not is_ours and self._is_conflict(record)
        self._passed = self._passed.merge(version)
        if is_ours:
            self._written = self._written.merge(version)
        return is_conflict

    def _is_conflict(self, record: RecordedEvent[E]) -> bool:
        observed = self._observed.version.merge(self._written)  # own events count as observed before `persist` returns
        if record.position <= self._position:
            return record.version.concurrent(observed)
        return not (self._before.descends(record.version) or record.version.descends(observed.meet(self._passed)))
