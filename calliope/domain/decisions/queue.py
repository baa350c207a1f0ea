"""`DecisionQueue`: the decisions of one journal that read the same events take turns, in the order of their arrival.

Without it, each success would make all waiting decisions fail and begin again. The queue only saves that work: the
condition of the write keeps a decision right.

A decision joins all its lines at once, and waits only for earlier decisions. So decisions cannot deadlock.
"""

from collections import OrderedDict
from collections.abc import AsyncIterator, Hashable, Iterable, Sequence
from contextlib import asynccontextmanager
from contextvars import ContextVar

import anyio

from calliope.event import definition_of
from calliope.events.tagging import declared_tags
from calliope.streams.conditional.query import Query

Claims = dict[Hashable, bool]
"""The names of some lines, and for each whether a decision needs it alone."""


def claims_of(queries: Sequence[Query]) -> Claims:
    """Return the lines for some queries: a set of tags, or the name of a type for a query without tags.

    A query for several tags shares the line of each single tag. So it takes turns with a query for one of them, but
    two queries that only have a tenant in common do not wait for each other.
    """
    selections = [query.selection for query in queries]
    claims: Claims = {frozenset([tag]): False for each in selections for tag in each.tags}
    for each in selections:
        names: Iterable[Hashable] = each.types if each.types and not each.tags else [each.tags]
        claims |= dict.fromkeys(names, True)
    return claims


class Ticket:
    """The place of one decision in its lines."""

    def __init__(self, lines: dict[Hashable, _Line], claims: Claims) -> None:
        self._lines = lines
        self._names = set(claims)
        self._missing = len(claims)
        self._admitted: anyio.Event | None = None
        for name, is_alone in claims.items():
            line = lines.get(name) or lines.setdefault(name, _Line())
            line.waiting[self] = is_alone
            line.admit()

    @property
    def is_in_line(self) -> bool:
        """Whether other decisions may have to wait for this one."""
        return bool(self._names)

    async def wait(self) -> None:
        """Return when every line has admitted the decision."""
        if self._missing:
            self._admitted = anyio.Event()
            await self._admitted.wait()

    def admit(self) -> None:
        """Count one more line that has admitted the decision."""
        self._missing -= 1
        if not self._missing and self._admitted is not None:
            self._admitted.set()

    def leave_unaffected(self, events: Sequence[object]) -> None:
        """Leave the lines that these events do not concern. Readers of one price can then share a commit."""
        tags = [declared_tags(event) for event in events]
        types = {definition_of(type(event)).name for event in events}
        for name in list(self._names):
            if isinstance(name, frozenset):
                if not any(map(name.issubset, tags)):
                    self._leave(name)
            elif isinstance(name, str) and name not in types:
                self._leave(name)

    def leave(self) -> None:
        """Leave all lines."""
        for name in list(self._names):
            self._leave(name)

    def _leave(self, name: Hashable) -> None:
        self._names.remove(name)
        line = self._lines[name]
        line.waiting.pop(self, None)
        line.admitted.discard(self)
        line.admit()
        if not line.admitted:
            del self._lines[name]


class _Line:
    """Admits one decision that needs the line alone, or all consecutive ones that share it."""

    def __init__(self) -> None:
        self.waiting = OrderedDict[Ticket, bool]()
        self.admitted = set[Ticket]()
        self._is_shared = False

    def admit(self) -> None:
        while self.waiting:
            ticket, is_alone = next(iter(self.waiting.items()))
            if self.admitted and (is_alone or not self._is_shared):
                return
            del self.waiting[ticket]
            self.admitted.add(ticket)
            self._is_shared = not is_alone
            ticket.admit()


_outer = ContextVar[Ticket | None]("calliope_decision", default=None)


class DecisionQueue:
    """The lines of one journal. A line exists as long as a decision is in it."""

    def __init__(self) -> None:
        self._lines: dict[Hashable, _Line] = {}

    @asynccontextmanager
    async def turn(self, claims: Claims) -> AsyncIterator[Ticket]:
        """Wait for the earlier decisions in some lines; later ones wait for the block. Cancellation leaves the lines.

        A decision that begins inside the block does not queue, because it could wait for its own caller.
        """
        outer = _outer.get()
        ticket = Ticket(self._lines, {} if outer is not None and outer.is_in_line else claims)
        token = _outer.set(ticket if ticket.is_in_line else outer)
        try:
            await ticket.wait()
            yield ticket
        finally:
            ticket.leave()
            _outer.reset(token)
