"""Types as applications write them: correct ones with unusual habits, and one fault of each kind."""

from dataclasses import dataclass
from random import Random
from typing import ClassVar

from hypothesis import strategies as st

from crdts import Crdt, ORMap, PNCounter
from crdts.dots import DotSets, DotValues


def call(name, *arguments):
    return st.tuples(st.just(name), st.tuples(*arguments))


def anything(argument):
    pass


COLOURS, CLEAR = st.sampled_from(["red", "green", "blue"]), call("clear")


class _Stored(Crdt):
    _actions: ClassVar = {"put": anything, "drop": anything}

    def put(self, item):
        return self._prepare("put", item)

    def drop(self, item):
        return self._prepare("drop", item)

    def _join(self, other, join):
        self._store.join(other._store, join)

    def _dump(self, encoder):
        return self._store.dump(encoder)

    def _load(self, plain, decoder):
        self._store.load(plain, decoder, anything)


class Palette(_Stored):
    """A set in which adding wins."""

    commands = call("put", COLOURS) | call("drop", COLOURS) | CLEAR

    @property
    def value(self):
        return frozenset(self._store)

    def _bottom(self):
        self._store = DotSets()

    def _effect(self, action, argument, operation):
        table = self._clock.table
        if action == "put":
            self._store.put(argument, table.dot, table.seen)
        else:
            self._store.drop(argument, table.seen)

    def _reset(self, operation):
        self._store.drop_all(self._clock.table.seen)


class Siblings(_Stored):
    """A register that shows all concurrent writes."""

    commands = call("put", COLOURS) | CLEAR

    @property
    def value(self):
        return sorted(self._store.values.values(), key=repr)

    def _bottom(self):
        self._store = DotValues()

    def _effect(self, action, argument, operation):
        self._store.put(self._clock.table.dot, argument, self._clock.table.seen)

    def _reset(self, operation):
        self._store.drop_seen(self._clock.table.seen)


class Bag(Siblings):
    """All items that were put."""

    @property
    def value(self):
        return sorted((item for items in self._store.values.values() for item in items), key=repr)

    def _effect(self, action, argument, operation):
        values, dot = self._store.values, self._clock.table.dot
        values[dot] = (*values.get(dot, ()), argument)


class Tally(Crdt):
    """One total for each writer. It has no reset."""

    _actions: ClassVar = {"add": anything}
    commands = call("add", st.integers(1, 5))

    def add(self, amount):
        return self._prepare("add", amount)

    @property
    def value(self):
        return sum(self._totals.values())

    def _bottom(self):
        self._totals = {}

    def _effect(self, action, argument, operation):
        self._totals[operation.replica_id] = self._totals.get(operation.replica_id, 0) + argument

    def _join(self, other, join):
        for writer, total in other._totals.items():
            self._totals[writer] = max(total, self._totals.get(writer, 0))

    def _dump(self, encoder):
        return dict(self._totals)

    def _load(self, plain, decoder):
        self._totals = dict(plain)


# Correct types whose value rightly depends on something that the check varies


class Poll(Tally):
    """Each writer has one vote."""

    @property
    def value(self):
        return sorted(vote for _, vote in self._totals.values())

    def _effect(self, action, argument, operation):
        self._totals[operation.replica_id] = (operation.counter, argument)

    def _join(self, other, join):
        for writer, vote in other._totals.items():
            self._totals[writer] = max(vote, self._totals.get(writer, vote), key=lambda each: each[0])


class Signed(Siblings):
    """It reads `replica_id`, so it cannot be inside a map."""

    def put(self, item):
        return super().put((self.replica_id, item))


class Dice(Bag):
    def put(self, item):
        return super().put((item, Random().choice([1, 2])))


class Stamped(Siblings):
    """It shows its times. Its specification comes from before the check had clocks."""

    def put(self, item):
        return super().put((self._now, item))

    @staticmethod
    def specification(history):
        return sorted(((None, each.args[0]) for each in history.uncleared().latest("put")), key=repr)


class Numbered(Siblings):
    """It shows the counters of its operations."""

    def _effect(self, action, argument, operation):
        super()._effect(action, (operation.counter, argument), operation)


class Tickets(Palette):
    """Its specification knows no `clear`, and relies on unique ids."""

    commands = call("put", st.uuids().map(str))

    @staticmethod
    def specification(history):
        return lambda value: len(value) == len(history)


@dataclass(frozen=True)
class Shown:
    colours: frozenset

    def __repr__(self):
        return f"Shown({set(sorted(self.colours))})"  # noqa: C414 - the same order within one process only


class Wrapped(Palette):
    """The text of its value differs between processes, but the value does not."""

    @property
    def value(self):
        return Shown(frozenset(self._store))


class FirstFew(Palette):
    LIMIT = 100

    @property
    def value(self):
        return sorted(self._store)[: self.LIMIT]


# Faulty types


class FirstToArrive(Siblings):
    @property
    def value(self):
        return next(iter(self._store.values.values()), None)


class DropsUnseen(Palette):
    def _effect(self, action, argument, operation):
        if action == "drop":
            self._store.dots.pop(argument, None)
        else:
            super()._effect(action, argument, operation)


class EvictsInMethod(Palette):
    def put(self, item):
        if len(self._store) == 2:
            del self._store.dots[max(self._store)]
        return super().put(item)


class SurvivesDeletion(Palette):
    commands = call("put", COLOURS)

    def _reset(self, operation):
        self._store.drop("red", self._clock.table.seen)


class KeepsOwnTotals(Tally):
    def _join(self, other, join):
        self._totals = other._totals | self._totals


class SharesTotals(Tally):
    def _join(self, other, join):
        self._totals = self._totals or other._totals
        super()._join(other, join)


class HandsOutItsDict(Siblings):
    def put(self, item):
        return super().put({"colour": item})


class LoadsFloats(Tally):
    def _load(self, plain, decoder):
        self._totals = {writer: float(total) for writer, total in plain.items()}


class PassesList(Siblings):
    def put(self, item):
        return super().put([item])


class RefusesOwnArgument(Palette):
    _actions: ClassVar = {"put": anything}


class FoldsUnstable(Palette):
    def _fold(self, stable):
        self._store.dots = {
            item: stable.first(dot) if type(dot) is int else dot for item, dot in self._store.dots.items()
        }
        return False


class TrustsClocks(Bag):
    """The highest time wins, even against a write that has seen it."""

    def put(self, item):
        return super().put((self._now or 0, item))

    @property
    def value(self):
        return max(super().value, default=(0, None))[1]


class ComparesUnknownTimes(Siblings):
    """It cannot compare a write that has a time with one that has none."""

    def put(self, item):
        return super().put((self._now, item))

    @property
    def value(self):
        return max(self._store.values.values(), default=(0, None))[1]


class KeepsCacheAfterReset(Palette):
    _cache = None

    @property
    def value(self):
        if self._cache is None:
            self._cache = super().value
        return self._cache

    def _effect(self, action, argument, operation):
        self._cache = None
        super()._effect(action, argument, operation)

    def _join(self, other, join):
        self._cache = None
        super()._join(other, join)


class UpdatesTwice(ORMap):
    commands = call("put", COLOURS)

    def put(self, item):
        self.update("all", PNCounter, PNCounter.increment)
        return self.update(item, PNCounter, PNCounter.increment)


class ResetsAllTotals(Tally):
    def _reset(self, operation):
        self._totals.clear()


class OneItemForEachDot(Bag):
    def _effect(self, action, argument, operation):
        self._store.values[self._clock.table.dot] = (argument,)


class SendsItsTotal(Tally):
    def add(self, amount):
        return super().add(self._totals.get(self._own_id, 0) + amount)

    def _effect(self, action, argument, operation):
        self._totals[operation.replica_id] = argument


class ComparesVersions(Siblings):
    """An adopted operation has not seen everything in its version."""

    def _effect(self, action, argument, operation):
        table = self._clock.table

        def seen(dot):
            writer, counter = table.unpack(dot)
            return counter <= operation.version[writer]

        self._store.put(table.dot, argument, seen)


class ShortensIds(Tally):
    def _effect(self, action, argument, operation):
        writer = operation.replica_id.split("~")[0]
        self._totals[writer] = self._totals.get(writer, 0) + argument


class FourWritersAtMost(Tally):
    def _effect(self, action, argument, operation):
        if len(self._totals) < 4 or operation.replica_id in self._totals:
            super()._effect(action, argument, operation)


class SixteenItemsAtMost(Bag):
    def _effect(self, action, argument, operation):
        if len(self._store) < 16:
            super()._effect(action, argument, operation)


class HighestHashWins(Siblings):
    @property
    def value(self):
        return max(self._store.values.values(), key=hash, default=None)
