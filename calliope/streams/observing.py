"""Track which events a handle on a replicated stream has observed.

The version of a new event must descend the versions of all events that its writer had observed; otherwise the order
of versions would not be the causal order. So a handle that observes an event also observes everything that the writer
of this event had observed. All of that stands before the event in the stream.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Generic, TypeVar

from calliope.flow.inlet import EVERYTHING, Inlet
from calliope.stores.record import StoredRecord
from calliope.stores.run import Run
from calliope.streams.decoding import RecordDecoder
from crdts import VersionVector
from crdts.causality.version_vector import of_one_value

T = TypeVar("T")


class Observed:
    """The highest counter of each writer that a handle has observed. Counters only grow."""

    def __init__(self) -> None:
        self.counters: dict[str, int] = {}

    @property
    def version(self) -> VersionVector:
        """The counters as a version vector."""
        return of_one_value(VersionVector(self.counters))

    def note(self, version: Mapping[str, int]) -> None:
        """Mark an event with this version as observed."""
        counters = self.counters
        for writer, counter in version.items():
            if counter > counters.get(writer, 0):
                counters[writer] = counter


class ObservingDecoder(RecordDecoder[T], Generic[T]):
    """Decodes records into elements that count as observed when the consumer takes them.

    Args:
        decoder: decodes the records.
        observed: records the observed versions.
    """

    def __init__(self, decoder: RecordDecoder[T], observed: Observed) -> None:
        self._decoder = decoder
        self._observed = observed

    async def prepare(self, run: Run) -> None:
        """See `RecordDecoder.prepare`."""
        await self._decoder.prepare(run)

    async def wait_for_keys(self, record: StoredRecord, *, for_ever: bool) -> None:
        """See `RecordDecoder.wait_for_keys`."""
        await self._decoder.wait_for_keys(record, for_ever=for_ever)

    def all_decoded(self, run: Run) -> list[T] | None:
        """Return None: elements must be decoded when they are taken, together with their records."""
        return None

    def decoded(self, records: Sequence[StoredRecord]) -> list[T]:
        """Return the elements; see `RecordDecoder.decoded`."""
        return ObservedElements(self._decoder.decoded(records), records, self._observed)


class ObservedElements(list[T]):
    """A list whose elements count as observed when a consumer takes them, not when they are read: reading runs ahead.

    Args:
        elements: the elements.
        records: the records of the elements; there may be more records than elements.
        observed: records the observed versions.
    """

    def __init__(self, elements: Sequence[T], records: Sequence[StoredRecord], observed: Observed) -> None:
        super().__init__(elements)
        self._records = records
        self._observed = observed

    def note_all(self) -> None:
        """Mark all elements as observed."""
        for record in self._records[: len(self)]:
            self._observed.note(record.version)

    def __iter__(self) -> Iterator[T]:
        note = self._observed.note
        for record, element in zip(self._records, super().__iter__(), strict=False):
            note(record.version)
            yield element


class ObservingInlet(Generic[T]):
    """Returns elements one by one, so that only those that the consumer takes count as observed.

    The consumer may stop at any time. If it pulls again, it has taken the elements of the last pull, even if it did
    not look at them.

    Args:
        inlet: reads elements with an `ObservingDecoder`.
    """

    def __init__(self, inlet: Inlet[T]) -> None:
        self._inlet = inlet
        self._given: Sequence[T] = ()

    async def pull(self, limit: int, /) -> Sequence[T]:
        """Return the next elements; see `Inlet.pull`."""
        if isinstance(self._given, ObservedElements):
            self._given.note_all()
        self._given = ()
        self._given = await self._inlet.pull(limit if limit == EVERYTHING else 1)
        return self._given

    async def aclose(self) -> None:
        """Close the inlet. Of the last pulled elements, only those that the consumer took count as observed."""
        self._given = ()
        await self._inlet.aclose()
