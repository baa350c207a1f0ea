"""Each CRDT type with a planted bug."""

from typing import Any

from crdts.causality.operation import Operation
from crdts.counters.bounded import BoundedCounter
from crdts.counters.plain import GCounter, PNCounter
from crdts.dots import DotSets, DotValues, Join, Stable
from crdts.flags import DWFlag, EWFlag
from crdts.json_document.codec import unpacked
from crdts.json_document.document import Json
from crdts.maps.lww_map import LWWMap
from crdts.maps.or_map import ORMap
from crdts.registers import LWWRegister, MVRegister
from crdts.rich_text.rich_text import RichText
from crdts.sequences.or_list import ORList
from crdts.sequences.rga import RGA
from crdts.sequences.runs.moves import Moves
from crdts.sequences.text import Text
from crdts.sets import GSet, ORSet, RWSet, TwoPhaseSet
from crdts.tree.tree import Tree


class AddingGCounter(GCounter):
    """Its merge adds the other total instead of taking the maximum."""

    def _join(self, other: Any, join: Join) -> None:
        for replica_id, total in other._ups.by_replica(other.replica_id).items():
            self._ups.add(replica_id, total, self.replica_id)


class OneSidedPNCounter(PNCounter):
    """Its merge forgets the decrements."""

    def _join(self, other: Any, join: Join) -> None:
        GCounter._join(self, other, join)


class MintingBoundedCounter(BoundedCounter):
    """A transfer to itself mints rights."""

    def transfer(self, n: int, to: str) -> Operation:
        return self.increment(n) if to == self.replica_id else super().transfer(n, to)


class ForgetfulGSet(GSet):
    """Its bytes lose the elements that were added concurrently."""

    def _dump(self, encoder: Any) -> Any:
        return {key: dots for key, dots in super()._dump(encoder).items() if isinstance(dots, int)}


class RevivingTwoPhaseSet(TwoPhaseSet):
    """Adding a removed element again brings it back."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action == "add":
            self._removes.drop(argument, self._clock.table.seen_by(operation))
        super()._effect(action, argument, operation)


class GreedyORSet(ORSet):
    """A removal also drops additions that it has not seen."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action == "remove":
            self._adds.dots.pop(argument, None)
        else:
            super()._effect(action, argument, operation)


class ResurrectingORSet(ORSet):
    """Its merge is a union, so removed elements come back."""

    def _join(self, other: Any, join: Join) -> None:
        for key, dots in other._adds.dots.items():
            self._adds.dots.setdefault(key, join.translate(dots))


class NearsightedRWSet(RWSet):
    """It does not remember the removal of an element that it does not contain."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action == "add" or argument in self._adds:
            super()._effect(action, argument, operation)


class HastyRWSet(RWSet):
    """Stabilising treats everything this replica has seen as stable."""

    def stabilize(self, version: Any) -> None:
        super().stabilize(version)
        self._fold(Stable(self._clock.table, self.version))


class GreedyEWFlag(EWFlag):
    """Disabling also drops enables that it has not seen."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action == "disable":
            self._enables = DotSets()
        else:
            super()._effect(action, argument, operation)


class HastyDWFlag(DWFlag):
    """Stabilising forgets every disable."""

    def _fold(self, stable: Stable) -> bool:
        folded = bool(self._disables.dots) and not self._enables.dots
        self._disables = DotSets() if folded else self._disables
        return folded


class UntimedLWWRegister(LWWRegister):
    """A stable write loses its timestamp."""

    def _fold(self, stable: Stable) -> bool:
        timed = {dot: write for dot, write in self._writes.values.items() if stable.covers(dot) and write[0]}
        self._writes.values.update((dot, (0, value)) for dot, (_, value) in timed.items())
        return bool(timed)


class LastComeLWWRegister(LWWRegister):
    """The concurrent write that arrives last wins."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        self._writes = DotValues()
        super()._effect(action, argument, operation)


class SingleMVRegister(MVRegister):
    """A write also replaces writes that it has not seen."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        self._writes = DotValues()
        super()._effect(action, argument, operation)


class HastyMVRegister(MVRegister):
    """Stabilising keeps only one of several values."""

    def _fold(self, stable: Stable) -> bool:
        settled = sorted(dot for dot in self._writes.values if stable.covers(dot))[1:]
        for dot in settled:
            del self._writes.values[dot]
        return bool(settled)


class GreedyLWWMap(LWWMap):
    """Removing a key also drops writes that it has not seen."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action == "remove":
            self._writes.pop(argument[0], None)
        else:
            super()._effect(action, argument, operation)


class GreedyORMap(ORMap):
    """Removing a key also drops updates that it has not seen."""

    def _reset_key(self, key: Any, operation: Operation) -> None:
        self._entries.pop(key, None)


class HauntedORMap(ORMap):
    """If a concurrent update keeps a removed key, the old value stays too. So the value depends on the order."""

    def _reset_key(self, key: Any, operation: Operation) -> None:
        entries = self._entries.get(key, {})
        entry = next(iter(entries.values()), None)
        kept = entry and entry.value.value
        super()._reset_key(key, operation)
        if key in self._entries and isinstance(kept, frozenset):
            for element in kept:
                entry.value._adds.dots.setdefault(element, entry.dots)


class FirstComeRGA(RGA):
    """Among insertions at one position, the later arrival goes first."""

    def _age(self, operation: Operation) -> int:
        return 1 + sum(self.version.values())


class HastyRGA(RGA):
    """Stabilising treats everything this replica has seen as stable."""

    def _fold(self, stable: Stable) -> bool:
        return super()._fold(Stable(self._clock.table, self.version))


class FirstComeText(Text):
    """Among insertions at one position, the later arrival goes first."""

    def _age(self, operation: Operation) -> int:
        return 1 + sum(self.version.values())


class DoublingRGA(RGA):
    """A moved element is a new element, so the list has it twice if two replicas move it."""

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        super()._effect(action, argument, operation)
        self._moves = Moves()

    def move(self, index: int, to: int) -> Operation:
        operation = super().move(index, to)
        self._moves = Moves()
        return operation


class HauntedORList(ORList):
    """A deletion removes an item only from the order, so a concurrent move brings it back."""

    def delete(self, index: int) -> Operation:
        self._name_at(index, "delete at")
        place = self._place(index)
        return self._change(lambda parts, _: parts.update("o", RGA, lambda order: order.delete(place)))


class ShortText(Text):
    """A deletion leaves its last character."""

    def delete(self, index: int, count: int = 1) -> Operation:
        return super().delete(index, max(1, count - 1))


class GreedyTree(Tree):
    """A deletion also takes a node that was moved concurrently."""

    __slots__ = ()

    def _effect(self, action, argument, operation):
        super()._effect(action, argument, operation)
        if action == "delete":
            self._own_shape().strike(argument[0], (True, *operation.dot), lambda *_: True)


class FirstComeRichText(RichText):
    """The mark that arrives last wins."""

    __slots__ = ()

    def _effect(self, action, argument, operation):
        if action == "mark":
            argument = (argument[0], *((self._highest + 1, *mark[1:]) for mark in argument[1:]))
        super()._effect(action, argument, operation)


class FirstComeJson(Json):
    """The write that arrives last wins."""

    __slots__ = ()

    def _effect(self, action, argument, operation):
        for path, _ in unpacked(argument[1]):
            self._store.drop(path, lambda _: True)
        super()._effect(action, argument, operation)


MUTANTS = [
    AddingGCounter,
    OneSidedPNCounter,
    MintingBoundedCounter,
    ForgetfulGSet,
    RevivingTwoPhaseSet,
    GreedyORSet,
    ResurrectingORSet,
    NearsightedRWSet,
    HastyRWSet,
    GreedyEWFlag,
    HastyDWFlag,
    UntimedLWWRegister,
    LastComeLWWRegister,
    SingleMVRegister,
    HastyMVRegister,
    GreedyLWWMap,
    GreedyORMap,
    HauntedORMap,
    FirstComeRGA,
    HastyRGA,
    DoublingRGA,
    HauntedORList,
    FirstComeText,
    ShortText,
    GreedyTree,
    FirstComeRichText,
    FirstComeJson,
]
