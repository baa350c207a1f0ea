"""How `retry` notices an input that cannot start again.

A used iterator looks like a shorter stream, so a retry would turn an error into a success. The recipe does not show
whether that will happen: the function of a `flat_map` can return a new iterator each time, or the same one. So each
attempt notes the iterators that it has read, and a later attempt fails when it meets one of them again.
"""

import weakref
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator
from typing import NamedTuple, TypeVar

from calliope.flow.errors import StreamClosedError

T = TypeVar("T")

ONE_RUN = "an iterator or a generator supports only one run"

_REMEMBERED = 4096
"""How many iterators of one attempt are noted. A `flat_map` can read any number; the last ones to close matter."""


class InputGoneError(StreamClosedError):
    """An input that supports only one run was opened again. A retry raises its original error in place of this one."""


class _Use(NamedTuple):
    iterator: Callable[[], object]
    error: Exception | None


class UsedIterators:
    """The iterators that the attempts of one `retry` have read.

    Args:
        outer: those of the next `retry` downstream, whose attempt reads the same iterators.
        outer_keeps_elements: whether the elements before an error all get from this `retry` to that one.
    """

    def __init__(self, outer: "UsedIterators | None", *, outer_keeps_elements: bool) -> None:
        self._outer = outer
        self._outer_keeps_elements = outer_keeps_elements
        self._has_failed = False
        self._current: OrderedDict[int, _Use] = OrderedDict()
        self._earlier: dict[int, _Use] = {}

    @property
    def has_failed(self) -> bool:
        """Whether an attempt has failed, here or in a `retry` downstream."""
        return self._has_failed or (self._outer is not None and self._outer.has_failed)

    def begin(self, iterator: object) -> bool:
        """Check an iterator before it is read, and return whether it continues after an error of its own.

        Raises:
            InputGoneError: an earlier attempt has read it, and may not have emitted all that it read.
        """
        use = self._earlier.get(id(iterator))
        if use is None or use.iterator() is not iterator:
            return self._outer is not None and self._outer.begin(iterator)
        if use.error is None:
            raise InputGoneError(ONE_RUN)
        return True

    def end(self, iterator: object, error: Exception | None = None) -> None:
        """Note that this attempt has read an iterator, with the iterator's own error if it may continue after that."""
        self._current.pop(id(iterator), None)
        self._current[id(iterator)] = _Use(_reference(iterator), error)
        if len(self._current) > _REMEMBERED:
            self._current.popitem(last=False)
        if self._outer is not None:
            self._outer.end(iterator, error if self._outer_keeps_elements else None)

    def fail_attempt(self, error: Exception) -> None:
        """End the attempt, after it was closed. An iterator's elements were all emitted only if its own error came."""
        self._earlier = {key: use for key, use in self._earlier.items() if use.iterator() is not None}
        for key, use in self._current.items():
            self._earlier[key] = use if use.error is error else _Use(use.iterator, None)
        self._current.clear()
        self._has_failed = True


class RetriedIterator:
    """One attempt's use of an iterator before a `retry`."""

    def __init__(self, iterator: object, used: UsedIterators, *, keeps_elements: bool) -> None:
        self._iterator = iterator
        self._used = used
        self._keeps_elements = keeps_elements
        self._must_continue = used.begin(iterator)
        self._error: Exception | None = None

    def watched(self, elements: Iterator[T]) -> Iterator[T]:
        """Yield the elements of a synchronous iterator."""
        try:
            for element in elements:
                self._must_continue = False
                yield element
        except Exception as error:
            self._error = error
            raise
        self._check_end()

    async def next(self, elements: AsyncIterator[T]) -> T:
        """Return the next element of an asynchronous iterator."""
        try:
            element = await anext(elements)
        except StopAsyncIteration:
            self._check_end()
            raise
        except Exception as error:
            self._error = error
            raise
        self._must_continue = False
        return element

    def _check_end(self) -> None:
        # A generator ends with its error, and so does an iterator around one. Only an element shows that it goes on.
        if self._must_continue:
            raise InputGoneError(ONE_RUN)

    def close(self) -> None:
        """Note the iterator as used."""
        self._used.end(self._iterator, self._error if self._keeps_elements else None)


def _reference(iterator: object) -> Callable[[], object]:
    try:
        return weakref.ref(iterator)  # a strong reference would keep a file or a cursor open
    except TypeError:
        return lambda: iterator
