"""Synchronous handles on streams, repositories and projections. Their methods have the signatures of the originals."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from functools import wraps
from typing import Any, Concatenate

import anyio

from calliope.domain import Decisions, Projection, Repository
from calliope.flow import Source
from calliope.journal import Journal
from calliope.streams.event_stream import EventStream
from calliope.synchronous.iteration import SourceIterator
from calliope.synchronous.opening import Opened, Opening


class Attached[T]:
    """An asynchronous object that belongs to a journal. It is made at its first use in each process.

    Get one with `SyncJournal.attach`. A journal that is opened again gets a new object.
    """

    def __init__(self, opening: Opening, make: Callable[[Journal], T]) -> None:
        self._opening = opening
        self._make = make
        self._made: dict[Journal, T] = {}
        self._making: dict[Journal, anyio.Lock] = {}

    def call[**P, R](
        self, function: Callable[Concatenate[T, P], Awaitable[R]], /, *arguments: P.args, **named: P.kwargs
    ) -> R:
        """Call an async function with the object and these arguments, wait for it, and return its result."""
        opened = self._opening.opened()
        return opened.bridge.call(function, self._in(opened), *arguments, **named)

    def iterate[**P, R](
        self, function: Callable[Concatenate[T, P], Source[R]], /, *arguments: P.args, **named: P.kwargs
    ) -> SourceIterator[R]:
        """Call a function with the object and these arguments, and yield the elements of the source that it returns."""
        opened = self._opening.opened()
        return opened.bridge.iterate(function(self._in(opened), *arguments, **named))

    def _in(self, opened: Opened) -> T:
        async def make() -> T:  # in the loop, so that two threads get one object
            async with self._making.setdefault(opened.journal, anyio.Lock()):
                if opened.journal not in self._made:
                    self._drop_closed()
                    self._made[opened.journal] = await opened.views.open_for(self._make(opened.journal))
            return self._made[opened.journal]

        made = self._made.get(opened.journal)
        return opened.bridge.call(make) if made is None else made

    def _drop_closed(self) -> None:
        """Let go of closed journals. A test suite would otherwise keep the events of all its tests in memory."""
        for journal in [*self._making]:
            if not self._opening.holds(journal):
                self._made.pop(journal, None)
                self._making.pop(journal, None)


def waiting[T, **P, R](method: Callable[Concatenate[T, P], Awaitable[R]]) -> Callable[Concatenate[Attached[T], P], R]:
    """Return the synchronous form of an async method."""

    @wraps(method)
    def call(handle: Attached[T], /, *arguments: P.args, **named: P.kwargs) -> R:
        return handle.call(method, *arguments, **named)

    return call


def iterating[T, **P, R](
    method: Callable[Concatenate[T, P], Source[R]],
) -> Callable[Concatenate[Attached[T], P], SourceIterator[R]]:
    """Return the form of a method that returns an iterator in place of a source."""

    @wraps(method)
    def iterate(handle: Attached[T], /, *arguments: P.args, **named: P.kwargs) -> SourceIterator[R]:
        return handle.iterate(method, *arguments, **named)

    return iterate


def immediate[T, **P, R](method: Callable[Concatenate[T, P], R]) -> Callable[Concatenate[Attached[T], P], R]:
    """Return the form of a method that does not wait."""

    @wraps(method)
    def call(handle: Attached[T], /, *arguments: P.args, **named: P.kwargs) -> R:
        return method(handle._in(handle._opening.opened()), *arguments, **named)  # noqa: SLF001 - it becomes a method

    return call


class SyncEventStream[Event](Attached[EventStream[Event]]):
    """An `EventStream` without `await`, whose queries are iterators. Get one with `SyncJournal.event_stream`."""

    persist = waiting(EventStream[Event].persist)
    change = immediate(EventStream[Event].change)
    version = waiting(EventStream[Event].version)
    query = iterating(EventStream[Event].query)
    live_query = iterating(EventStream[Event].live_query)
    records = iterating(EventStream[Event].records)
    live_records = iterating(EventStream[Event].live_records)


class SyncRepository[State, Command, Event](Attached[Repository[State, Command, Event]]):
    """A `Repository` without `await`. Get one with `SyncJournal.repository`."""

    execute = waiting(Repository[State, Command, Event].execute)
    load = waiting(Repository[State, Command, Event].load)


class SyncDecisions[State, Command, Event](Attached[Decisions[State, Command, Event]]):
    """`Decisions` without `await`. Get one with `SyncJournal.decisions`."""

    execute = waiting(Decisions[State, Command, Event].execute)


class SyncProjection[T](Attached[Projection[T]]):
    """A `Projection` without `await`. Get one with `SyncJournal.projection`."""

    catch_up = waiting(Projection[T].catch_up)
    wait_for = waiting(Projection[T].wait_for)
    status = waiting(Projection[T].status)
    rebuild = waiting(Projection[T].rebuild)
    retry = waiting(Projection[T].retry)
    skip = waiting(Projection[T].skip)

    def fetch(self, query: Any, /, **values: Any) -> Sequence[Any]:
        """Return the rows of a query on the projection's `SqlView`; see `SqlView.fetch`.

        Raises:
            TypeError: the projection has another kind of view.
        """

        async def fetched(projection: Projection[T]) -> Sequence[Any]:
            view: Any = projection.target
            if not hasattr(view, "fetch"):
                raise TypeError(f"fetch needs a SqlView, but {projection.name!r} has a {type(view).__name__}")
            rows: Sequence[Any] = await view.fetch(query, **values)
            return rows

        return self.call(fetched)

    def running(self) -> AbstractContextManager[Any]:
        """Run in the background during a `with` block. A failure is logged at once, and raised when the block ends."""
        opened = self._opening.opened()
        return opened.bridge.entered(self._in(opened).running())
