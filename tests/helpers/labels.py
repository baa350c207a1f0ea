"""An application's CRDT, which says nothing about what its actions can miss."""

from crdts import Crdt
from crdts.crdt import check_nothing
from crdts.dots import DotSets


def _accept(_label: object) -> None:
    pass


class Labels(Crdt, type_name="tests.Labels"):
    """A set in which an addition beats a concurrent removal."""

    __slots__ = ("_labels",)
    _actions = frozendict(stick=_accept, peel=_accept, peel_all=check_nothing)

    @property
    def value(self):
        return set(self._labels)

    def stick(self, label):
        return self._prepare("stick", label)

    def peel(self, label):
        return self._prepare("peel", label)

    def peel_all(self):
        return self._prepare("peel_all", None)

    def _bottom(self):
        self._labels = DotSets()

    def _effect(self, action, argument, operation):
        table = self._clock.table
        if action == "stick":
            self._labels.put(argument, table.dot, table.seen)
        elif action == "peel":
            self._labels.drop(argument, table.seen)
        else:
            self._reset(operation)

    def _reset(self, operation):
        self._labels.drop_all(self._clock.table.seen)

    def _join(self, other, join):
        self._labels.join(other._labels, join)

    def _dump(self, encoder):
        return self._labels.dump(encoder)

    def _load(self, plain, decoder):
        self._labels.load(plain, decoder, _accept)
