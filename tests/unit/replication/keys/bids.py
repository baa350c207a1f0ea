"""Three releases of an application's own CRDT, and a way to run a block as a program that has one of them, or none."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import crdts.crdt_type
from crdts import Crdt, MalformedOperationError
from crdts.dots import DotSets

NAME = "BidOfReleases"

_release = ContextVar[int]("release", default=3)


def _check(amount):
    if type(amount) is not int:
        raise MalformedOperationError("a bid is a whole number")


def _define(release: int) -> type[Crdt]:
    """Release 2 adds the action `withdraw`. Release 3 also extends the state, and still reads the old one."""

    class Bid(Crdt, type_name=NAME):
        __slots__ = ("_bids",)
        _actions = {"bid": _check} | ({"withdraw": _check} if release > 1 else {})

        def bid(self, amount):
            return self._prepare("bid", amount)

        def withdraw(self, amount):
            return self._prepare("withdraw", amount)

        @property
        def value(self):
            return frozenset(self._bids)

        def _bottom(self):
            self._bids = DotSets()

        def _effect(self, action, amount, operation):
            table = self._clock.table
            if action == "bid":
                self._bids.put(amount, table.dot, table.seen)
            else:
                self._bids.drop(amount, table.seen)

        def _reset(self, operation):
            self._bids.drop_all(self._clock.table.seen)

        def _join(self, other, join):
            self._bids.join(other._bids, join)

        def _dump(self, encoder):
            bids = self._bids.dump(encoder)
            return {"currency": "EUR", "bids": bids} if release > 2 else bids

        def _load(self, plain, decoder):
            self._bids.load(plain["bids"] if release > 2 and "bids" in plain else plain, decoder, _check)

    del crdts.crdt_type._types[NAME]
    return Bid


BIDS = {number: _define(number) for number in (1, 2, 3)}


class _Types(dict):
    def get(self, name, default=None):
        return BIDS.get(_release.get()) if name == NAME else super().get(name, default)


def use_releases(monkeypatch) -> None:
    """Let the type have the class of the current release until the test ends."""
    monkeypatch.setattr(crdts.crdt_type, "_types", _Types(crdts.crdt_type._types))


@contextmanager
def release(number: int) -> Iterator[None]:
    """Run a block, and the tasks that it starts, with a release of the type. Release 0 lacks the type."""
    token = _release.set(number)
    try:
        yield
    finally:
        _release.reset(token)
