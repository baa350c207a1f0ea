"""Compares a journal with the ledgers of all workers that have written it."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from calliope import Journal, RecordedEvent, UntypedEvent
from tests.integration.fleets.ledgers import Notes, Sighting, Write

Record = RecordedEvent[UntypedEvent]

DELETIONS = "calliope:removed"


@dataclass
class Exposure:
    """The time from an interrupted wait for the standby until a promotion of that standby, which lacks the commit.

    PostgreSQL cannot undo such a commit. It shows the commit to readers, and after a cancellation it also reports
    success to the client of that session. No other write is excused, even if it was part of the same commit.

    Attributes:
        cancelled: the workers whose own sessions were cancelled.
    """

    since: float
    until: float = inf
    cancelled: set[str] = field(default_factory=set)

    def excuses_write(self, write: Write) -> bool:
        return write.worker in self.cancelled and write.began < self.until and write.answers[-1].time > self.since

    def excuses_sighting(self, sighting: Sighting, write: Write) -> bool:
        return write.began < self.until and sighting.time > self.since


class Audit:
    """Each check yields a text for each violation."""

    def __init__(self, ledgers: list[Notes], exposures: list[Exposure]) -> None:
        self._ledgers, self._exposures = ledgers, exposures
        self._writes = {name: write for notes in ledgers for name, write in notes.writes.items()}
        self._deleted = set().union(*[notes.deleted for notes in ledgers])
        self._records: list[Record] = []
        self._stored: dict[str, list[Record]] = defaultdict(list)
        self._snapshots: set[str] = set()
        self._head = 0

    async def violations(self, url: str) -> list[str]:
        await self._read(url)
        checks = [self._positions, self._outcomes, self._contents, self._conditions, self._order, self._sightings]
        return [text for check in checks for text in check()]

    async def _read(self, url: str) -> None:
        async with Journal.open(url, read_only=True) as journal:
            self._records = await journal.records(event_type=UntypedEvent).run_collect()
            self._head = await journal.head()
            for name, write in self._writes.items():
                if not write.parts and await journal.snapshots.load_snapshot(name, str):
                    self._snapshots.add(name)
        for record in self._records:
            if record.stream_id != DELETIONS:
                self._stored[record.data.data["write"]].append(record)

    def _positions(self) -> Iterator[str]:
        """Positions have no gaps but those of deleted events, and each stream counts 1, 2, 3 …"""
        deleted = [write for write in self._writes.values() if self._is_deleted(write)]
        freed = {position for write in deleted for position, _ in write.answers[-1].places}
        gaps = set(range(1, self._head + 1)) - {record.position for record in self._records} - freed
        # The stream that records deletions drops its own old events.
        dropped = next((each.sequence_number - 1 for each in self._records if each.stream_id == DELETIONS), 0)
        if len(gaps) != dropped:
            yield f"no event has the positions {sorted(gaps)}, and only {dropped} of them have recorded deletions"
        versions = defaultdict(int, {DELETIONS: dropped})
        for record in self._records:
            if record.sequence_number != versions[record.stream_id] + 1:
                yield f"{record} follows number {versions[record.stream_id]} of its stream"
            versions[record.stream_id] = record.sequence_number

    def _outcomes(self) -> Iterator[str]:
        """What a caller was told is true."""
        taken = {record.position for record in self._records}
        for name, write in self._writes.items():
            records = self._stored.get(name, [])
            is_stored = bool(records) or name in self._snapshots
            places = [[record.position, record.sequence_number] for record in records]
            attempts = {record.metadata["attempt"] for record in records} if write.parts else {0}
            refused = {attempt for attempt, answer in enumerate(write.answers) if answer.outcome == "refused"}
            if is_stored and write.outcome == "conflict":
                yield f"stored at {places} despite a conflict: {write}"
            if is_stored and attempts & refused:
                yield f'stored at {places} despite "nothing was written": {write}'
            if write.outcome != "acknowledged" or (not is_stored and self._is_excused(write)):
                continue
            reported = write.answers[-1].places or []
            if not is_stored and not (self._is_deleted(write) and taken.isdisjoint(each for each, _ in reported)):
                yield f"acknowledged, but lost: {write}"
            elif is_stored and places != reported:
                yield f"stored at {places}, which was not reported: {write}"

    def _contents(self) -> Iterator[str]:
        """A write is stored once and whole, at consecutive positions, whatever its caller was told."""
        for name, records in self._stored.items():
            write, first = self._writes[name], records[0].position
            streams = [part.stream_id for part in write.parts for _ in range(part.count)]
            tags = [write.tag] if write.tag else []
            wanted = [(first + index, index, stream_id, tags) for index, stream_id in enumerate(streams)]
            found = [(each.position, each.data.data["index"], each.stream_id, list(each.tags)) for each in records]
            if found != wanted:
                yield f"not stored once and whole, but as {found}: {write}"

    def _conditions(self) -> Iterator[str]:
        """A stored write has met its conditions. So at most one of those that expect the same version is stored."""
        last_with_tag: dict[str, int] = {}
        for name, records in self._stored.items():  # in the order of positions
            write = self._writes[name]
            versions = {record.stream_id: record.sequence_number - 1 for record in reversed(records)}
            for part in write.parts:
                if part.expected_version not in (None, versions.get(part.stream_id)):
                    yield f"stored at the versions {versions}: {write}"
            if write.tag:
                if last_with_tag.get(write.tag, 0) > write.after:
                    yield f"stored although position {last_with_tag[write.tag]} has the tag: {write}"
                last_with_tag[write.tag] = records[-1].position

    def _order(self) -> Iterator[str]:
        """A write is stored after each write that was acknowledged before it began."""
        latest = None  # of the writes at lower positions, the one that began last
        for write in map(self._writes.__getitem__, self._stored):
            if latest and write.outcome == "acknowledged" and write.answers[-1].time < latest.began:
                yield f"{write} is stored after {latest}, which began after its acknowledgement"
            if latest is None or write.began > latest.began:
                latest = write

    def _sightings(self) -> Iterator[str]:
        """A live reader gets each event once and in order, and none is taken back."""
        events = [
            (record.position, name, record.data.data["index"])
            for name, records in self._stored.items()
            for record in records
        ]
        lasting = sorted(event for event in events if not self._is_deleted(self._writes[event[1]]))
        stored = set(events)
        for reader, sightings in [(notes.path.name, each) for notes in self._ledgers for each in notes.readings]:
            kept: list[Sighting] = []
            for sighting in sightings:
                while kept and kept[-1].position >= sighting.position:  # after a loss, a reader goes back
                    if not self._was_exposed(taken_back := kept.pop()):
                        yield f"the reader of {reader} got {taken_back}, and later {sighting}"
                kept.append(sighting)
            # A reader does not go back to a lost position that now has an event of another type, such as a deletion.
            kept = [each for each in kept if each[:3] in stored or not self._was_exposed(each)]
            seen = [each for each in kept if not self._is_deleted(self._writes[each.name])]
            for got, wanted in zip(seen, [*lasting, None], strict=False):
                if got[:3] != wanted:
                    yield f"the reader of {reader} got {got}, but the next stored event is {wanted}"
                    break

    def _is_deleted(self, write: Write) -> bool:
        return any(part.stream_id in self._deleted for part in write.parts)

    def _is_excused(self, write: Write) -> bool:
        return any(exposure.excuses_write(write) for exposure in self._exposures)

    def _was_exposed(self, sighting: Sighting) -> bool:
        return any(exposure.excuses_sighting(sighting, self._writes[sighting.name]) for exposure in self._exposures)
