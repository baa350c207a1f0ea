"""Track which events a handle on a replicated stream has observed.

The version of a new event must descend the versions of all events that its writer had observed; otherwise the order
of versions would not be the causal order. So a handle that observes an event also observes everything that the writer
of this event had observed. All of that stands before the event in the stream.

A handle observes only what the program has got. There are three ways from a query to the program:

* A sink or `async for` takes the events from a chunk, which notes each at that moment.
* A stage such as `map` computes a whole chunk at once. So it gets one event at a time, and cannot run ahead. Before
  `async for`, it gets the chunk, but computes each result only when the loop takes it.
* A stage such as `buffer` holds events back. They count when it has passed on its last element. Until then the handle
  is *in doubt*, and refuses to write. Counting them would hide a conflict. Not counting them would report a false one,
  for which a policy such as `first_stands` drops the write in silence.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from itertools import islice
from weakref import WeakKeyDictionary

from calliope.flow.demand import Demand, Returns, Supplier
from calliope.flow.holder import Holder
from calliope.flow.inlet import EVERYTHING, Inlet
from calliope.flow.operators.origins import ForeignInlet
from calliope.flow.operators.pace import give_way
from calliope.stores.record import StoredRecord
from calliope.stores.replica.stream_versions import raise_counters
from calliope.stores.run import Run
from calliope.streams.decoding import RecordDecoder
from crdts import VersionVector
from crdts.causality.version_vector import of_one_value


class Observed:
    """The highest counter of each writer that a handle has observed, and the events that stages hold."""

    def __init__(self) -> None:
        self.counters: dict[str, int] = {}
        self._taken: dict[str, int] = {}  # by stages that hold events back, also if they were closed since
        self._held: WeakKeyDictionary[Holder, dict[str, int]] | None = None  # most handles never need it

    @property
    def is_in_doubt(self) -> bool:
        """Whether a stage has taken events that do not count as observed, although the program may have got them."""
        return any(counter > self.counters.get(writer, 0) for writer, counter in self._taken.items())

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

    def give(self, version: Mapping[str, int], holder: Holder | None) -> None:
        """Note that events with this version went to a stage that holds them, or to the program if that is None."""
        if holder is None:
            self.note(version)
            return
        raise_counters(self._held_by(holder), version)
        raise_counters(self._taken, version)

    def lend(self, version: Mapping[str, int], holder: Holder | None) -> Callable[[], None]:
        """Do what `give` does, and return a function that undoes it."""
        accounts = [self.counters] if holder is None else [self._held_by(holder), self._taken]
        before = list(map(dict, accounts))
        self.give(version, holder)
        after = list(map(dict, accounts))

        def undo() -> None:
            if accounts == after:  # otherwise the handle has observed more since, which may descend this version
                for account, earlier in zip(accounts, before, strict=True):
                    account.clear()
                    account.update(earlier)

        return undo

    def release(self, holder: Holder, later: Holder | None) -> None:
        """See `Origin.release`."""
        self.give(self._held_by(holder), later)

    def _held_by(self, holder: Holder) -> dict[str, int]:
        if self._held is None:
            self._held = WeakKeyDictionary()
        if (held := self._held.get(holder)) is None:
            held = self._held[holder] = {}
            holder.origins.add(self)
        return held


class ObservingDecoder[T](RecordDecoder[T]):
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


class ObservedElements[T](list[T]):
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
        self._is_noted = False

    def with_records(self) -> Iterator[tuple[StoredRecord, T]]:
        """Return the elements with their records, and mark none as observed."""
        return zip(self._records, super().__iter__(), strict=False)

    def note_all(self) -> None:
        """Mark all elements as observed."""
        if not self._is_noted:
            for record in self._records[: len(self)]:
                self._observed.note(record.version)

    def __iter__(self) -> Iterator[T]:
        note = self._observed.note
        for record, element in self.with_records():
            note(record.version)
            yield element
        self._is_noted = True


class ObservingInlet[T](Supplier[T]):
    """Gives elements to the program or to a stage, in such a way that the handle knows which the program has got.

    Args:
        open_inlet: opens an inlet that reads with an `ObservingDecoder`.
        observed: records the observed versions.
    """

    is_lazy = True

    def __init__(self, open_inlet: Callable[[], Inlet[T]], observed: Observed) -> None:
        self._inlet = ForeignInlet(open_inlet)
        self._observed = observed
        self._delivered: Sequence[T] = ()
        self._page: Iterator[tuple[StoredRecord, T]] = iter(())  # read for stages, and not given yet
        self._returns: Returns = {}
        self._undo: Callable[[], None] | None = None

    async def pull(self, limit: int, /) -> Sequence[T]:
        """Return the next elements to a sink. If it pulls again, it has taken them, even if it did not look at them."""
        self._settle()
        for record, element in self._page:
            self._delivered = ObservedElements((element,), (record,), self._observed)
            return self._delivered
        self._delivered = await self._inlet.pull(limit if limit == EVERYTHING else 1)
        return self._delivered

    def deliver(self, limit: int, demand: Demand) -> Awaitable[Sequence[T]]:
        """Return the next elements to `async for`, which takes them as a sink does."""
        return self.pull(limit)

    async def supply(self, limit: int, demand: Demand) -> Sequence[T]:
        """Return one element to a stage, or several if all of them will reach a stage that holds them."""
        self._settle()
        await give_way()
        while (first := next(self._page, None)) is None:
            page = await self._inlet.pull(limit)
            if not isinstance(page, ObservedElements) or not page:
                return page
            self._page = page.with_records()
        record, element = first
        if demand.returns is not None:
            self._undo, self._returns = self._observed.lend(record.version, demand.holder), demand.returns
            self._returns[self._undo] = None
            return (element,)
        if demand.holder is None:
            self._observed.note(record.version)
            return (element,)
        version, elements = dict(record.version), [element]
        for record, element in islice(self._page, limit - 1):
            raise_counters(version, record.version)
            elements.append(element)
        self._observed.give(version, demand.holder)
        return elements

    def _settle(self) -> None:
        """Count the last elements as used, because the consumer has come back for more."""
        if isinstance(self._delivered, ObservedElements):
            self._delivered.note_all()
        self._delivered = ()
        self._end_loan()

    def _end_loan(self) -> None:
        if self._undo is not None:
            del self._returns[self._undo]
            self._undo = None

    async def aclose(self) -> None:
        """Close the inlet. Of the last chunk, only the elements that the program took count as observed."""
        self._delivered, self._page = (), iter(())
        self._end_loan()
        await self._inlet.aclose()
