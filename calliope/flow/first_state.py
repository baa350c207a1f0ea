"""`FirstState`: refuses a run of `fold`, `scan` or `unfold` whose first state is no longer the one that it was given.

All runs of a recipe begin with the same object. If the function changes that object in place, a second run begins with
the result of the first. A copy for each run would break programs that sum into their own object, and not every object
can be copied. So the runs share it, and a run fails if it finds the state changed by another one.

The comparison looks into the state's own attributes, into containers and dataclasses, and at values that can be
compared. Other objects within it, such as a lock or a connection, may change.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import fields, is_dataclass
from functools import cached_property
from itertools import chain
from typing import Any

from calliope.flow.demand import Demand, Supplier, pull
from calliope.flow.inlet import Inlet
from calliope.flow.used_iterators import InputGoneError

_SCALARS = frozenset({type(None), bool, int, float, str, bytes})


class FirstState[S]:
    """The first state of all runs of one recipe.

    Args:
        state: the state.
        name: the recipe's name, for the error.
    """

    def __init__(self, state: S, name: str) -> None:
        self.state = state
        self._name = name
        self._contents: list[Any] | None = None  # as they were when the first run began
        self._running = 0
        self._overlaps = 0  # how many runs have begun during another one

    def begin(self) -> int:
        """Begin a run, and return what `check` needs. Call `end` after it.

        Raises:
            InputGoneError: the state has changed since the first run began.
        """
        if self._contents is None:
            self._contents = _contents_of(self.state)
        else:
            self._compare()
        overlaps = self._overlaps
        self._overlaps += self._running > 0
        self._running += 1
        return overlaps

    def check(self, begun: int) -> None:
        """Raise `InputGoneError` if the state has changed, and another run has used it at the same time as this one."""
        if self._overlaps != begun:
            self._compare()

    def end(self) -> None:
        """End a run."""
        self._running -= 1

    def watching[T](self, inlet: Inlet[T]) -> Inlet[T]:
        """Return an inlet that is one run, and that raises the errors of `begin` and `check`."""
        return inlet if type(self.state) in _SCALARS else _WatchingInlet(inlet, self)

    def _compare(self) -> None:
        if _contents_of(self.state) != self._contents:
            raise InputGoneError(
                f"the first state of {self._name}, a {type(self.state).__name__}, was changed in place, so it supports"
                f" only one run. Let the function return a new state, or call {self._name} with a new one for each run"
            )


class _WatchingInlet[T](Supplier[T]):
    def __init__(self, inlet: Inlet[T], first: FirstState[Any]) -> None:
        self._inlet = inlet
        self._first = first
        self._begun: int | None = None
        self._pulls = 0

    async def supply(self, limit: int, demand: Demand) -> Sequence[T]:
        if not self._pulls:
            self._begun = self._first.begin()
            if demand.iterators is not None and isinstance(self._first.state, Iterator):  # its position is hidden
                demand.iterators.begin(self._first.state)
                demand.iterators.note(self._first.state)
        self._pulls += 1
        chunk = await pull(self._inlet, limit, demand)
        # A comparison costs as much as the state is large, so only pulls 1, 2, 4 … and the last one have one.
        if self._begun is not None and (not chunk or self._pulls.bit_count() == 1):
            self._first.check(self._begun)
        return chunk

    async def aclose(self) -> None:
        if self._begun is not None:
            self._begun = None
            self._first.end()
        await self._inlet.aclose()


def _contents_of(state: Any) -> list[Any]:
    """Return a flat list that stays equal as long as the state does not change."""
    contents: list[Any] = []
    waiting, seen = [state], set()
    if not any("__eq__" in vars(each) for each in type(state).__mro__[:-1]) and not is_dataclass(state):
        with suppress(TypeError):
            waiting += _attributes_of(state)
    while waiting:
        value = waiting.pop()
        if type(value) in _SCALARS:
            contents.append(value)
        elif (parts := _parts_of(value)) is None:
            contents.append(_comparable(value))
        elif id(value) not in seen:  # a container may contain itself
            if not isinstance(value, tuple):  # Python shares equal tuples at will
                seen.add(id(value))
            contents.append(len(parts))
            waiting += parts
    return contents


def _attributes_of(state: Any) -> list[tuple[str, Any]]:
    """Return the names and values of an object's attributes and slots, except those that a mere read can add."""
    found: Any = object.__getstate__(state)
    return [
        (name, value)
        for attributes in (found if isinstance(found, tuple) else [found])  # a pair if it has slots
        for name, value in (attributes or {}).items()
        if not isinstance(getattr(type(state), name, None), cached_property)
    ]


def _parts_of(value: Any) -> list[Any] | None:
    if isinstance(value, dict):
        return list(chain.from_iterable(value.items()))
    if isinstance(value, list | tuple | deque):
        return list(value)
    if is_dataclass(value) and not isinstance(value, type):
        return [getattr(value, field.name, None) for field in fields(value)]
    return None


def _comparable(value: Any) -> Any:
    if isinstance(value, set):
        return frozenset(value)
    with suppress(TypeError):
        hash(value)
        return value  # it does not change, or only its identity counts
    with suppress(TypeError, ValueError):
        return memoryview(value).tobytes()  # `==` of an array has no truth value
    with suppress(Exception):  # an object of the program can fail in any way
        if ((copied := deepcopy(value)) == value) is True:
            return copied
    return id(value)
