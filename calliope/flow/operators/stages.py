"""The interfaces that connect stages and recipes, and the types that a function may return as a stream."""

# ruff: noqa: UP046, UP047 - only a `TypeVar` can state a variance

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable
from functools import reduce
from typing import Any, Generic, TypeVar

from calliope.flow.inlet import Inlet, Open, Stage
from calliope.flow.operators.origins import AsyncIterableInlet, FailedInlet, IterableInlet
from calliope.flow.used_iterators import InputGoneError

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
T_contra = TypeVar("T_contra", contravariant=True)


class Recipe(ABC, Generic[T_co]):
    """The part of a `Source` that stages need: it can be opened."""

    @abstractmethod
    def open(self) -> Inlet[T_co]:
        """Open one run of the recipe. The caller must close the inlet."""


class Pipe(ABC, Generic[T_contra, T_co]):
    """The part of a `Flow` that sources need: it appends stages to a recipe."""

    @abstractmethod
    def attach(self, open_upstream: Callable[[], Inlet[T_contra]], /) -> Callable[[], Inlet[T_co]]:
        """Return the recipe with the stages appended."""


Streamable = Recipe[T] | Iterable[T] | AsyncIterable[T]
"""The types that a function may return as a stream: a source, an iterable or an async iterable."""

StreamResult = Streamable[T] | Awaitable[Streamable[T]]
"""What a plain or an `async def` function returns as a stream."""


def taken(held: deque[T], limit: int) -> list[T]:
    """Remove and return at most `limit` elements from the left of a deque."""
    if limit >= len(held):
        chunk = list(held)
        held.clear()
        return chunk
    return [held.popleft() for _ in range(limit)]


def attaching(attach: Callable[[Inlet[Any]], Inlet[Any]]) -> Stage:
    """Make a stage from a function that wraps one opened inlet."""

    def stage(open_upstream: Open) -> Open:
        return lambda: attach(open_upstream())

    return stage


def chained(*stages: Stage) -> Stage:
    """Make one stage from several."""
    return lambda open_upstream: reduce(lambda recipe, stage: stage(recipe), stages, open_upstream)


def only_once(inlet: Inlet[Any], name: str) -> Open:
    """Make a recipe from an open inlet. A second run fails: the closed inlet would look like an empty stream."""
    unused = [inlet]
    return lambda: unused.pop() if unused else FailedInlet(InputGoneError(f"{name} supports only one run"))


def inlet_of(elements: Any) -> Inlet[Any]:
    """Open a source, an iterable or an async iterable.

    Raises:
        TypeError: the value is not one of these.
    """
    if isinstance(elements, Recipe):
        return elements.open()
    if isinstance(elements, Iterable):
        return IterableInlet(elements)
    if isinstance(elements, AsyncIterable):
        return AsyncIterableInlet(elements)
    raise TypeError(f"expected a Source, an iterable or an async iterable, not {elements!r}")


def check_recipes(name: str, values: tuple[Any, ...]) -> None:
    """Raise `TypeError` unless all values are sources."""
    for value in values:
        if not isinstance(value, Recipe):
            raise TypeError(f"{name} takes sources, not {value!r}")
