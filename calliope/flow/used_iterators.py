"""How `retry` notices an input that cannot start again.

A used iterator looks like a shorter stream, so a retry would turn an error into a success. The recipe does not show
whether that will happen: the function of a `flat_map` can return a new iterator each time, or the same one. So each
attempt notes the iterators that it has read, and a later attempt fails when it meets one of them again.

A note must not keep its iterator alive, with the page or the open file behind it. But iterators that are written in C,
such as `csv.reader`, `map` and `zip`, allow no weak reference, and their `id` is soon that of a new one. So only a few
of those are noted, and held: the first ones, which the next attempt meets first, and the last ones, whose elements may
have been under way.

A queue cannot give its elements again either. But the next attempt can go on with it if none was under way: the failed
attempt was waiting at the empty queue, and no stage held an element.
"""

import weakref
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator
from itertools import chain
from typing import NamedTuple

from calliope.flow.errors import StreamClosedError

ONE_RUN = "an iterator or a generator supports only one run"

_REMEMBERED = 4096
"""How many iterators of one attempt are noted. A `flat_map` can read any number; the last ones to close matter."""

_HELD = 8
"""How many of the first, and how many of the last iterators without a weak reference are noted."""


class InputGoneError(StreamClosedError):
    """An input that supports only one run was opened again. A retry raises its original error in place of this one."""


class _Use(NamedTuple):
    iterator: Callable[[], object]
    error: Exception | None


class _Uses:
    """The last use of each of a bounded number of iterators."""

    def __init__(self) -> None:
        # All are by the `id` of the iterator.
        self._weak: OrderedDict[int, _Use] = OrderedDict()
        self._first_held: dict[int, _Use] = {}
        self._last_held: OrderedDict[int, _Use] = OrderedDict()

    def __iter__(self) -> Iterator[tuple[object, Exception | None]]:
        """Yield the iterators that still exist, each with its error."""
        for use in chain(self._weak.values(), self._first_held.values(), self._last_held.values()):
            if (iterator := use.iterator()) is not None:
                yield iterator, use.error

    def find(self, iterator: object) -> _Use | None:
        """Return the use of an iterator, if it is noted."""
        key = id(iterator)
        use = self._first_held.get(key) or self._last_held.get(key) or self._weak.get(key)
        return use if use is not None and use.iterator() is iterator else None

    def add(self, iterator: object, error: Exception | None) -> None:
        """Note a use, and forget an older one if there are too many."""
        key = id(iterator)
        try:
            _append(self._weak, key, _Use(weakref.ref(iterator), error), _REMEMBERED)
        except TypeError:
            held = _Use(lambda: iterator, error)
            if key in self._first_held or len(self._first_held) < _HELD:
                self._first_held[key] = held
            else:
                _append(self._last_held, key, held, _HELD)


def _append(uses: OrderedDict[int, _Use], key: int, use: _Use, most: int) -> None:
    uses[key] = use
    uses.move_to_end(key)
    if len(uses) > most:
        uses.popitem(last=False)


class UsedIterators:
    """The iterators that the attempts of one `retry` have read.

    Args:
        outer: those of the next `retry` downstream, whose attempt reads the same iterators.
        outer_keeps_elements: whether the elements before an error all get from this `retry` to that one.
    """

    def __init__(self, outer: UsedIterators | None, *, outer_keeps_elements: bool) -> None:
        self._outer = outer
        self._outer_keeps_elements = outer_keeps_elements
        self._has_failed = False
        self._current = _Uses()
        self._previous = _Uses()  # of the last failed attempt
        self._older = _Uses()  # of all before it, which share one bound
        self._idle_queues = weakref.WeakSet[object]()
        self._has_loss = False

    @property
    def has_failed(self) -> bool:
        """Whether an attempt has failed, here or in a `retry` downstream."""
        return self._has_failed or (self._outer is not None and self._outer.has_failed)

    def begin(self, iterator: object) -> bool:
        """Check an iterator before it is read, and return whether it continues after an error of its own.

        Raises:
            InputGoneError: an earlier attempt has read it, and may not have emitted all that it read.
        """
        use = self._previous.find(iterator) or self._older.find(iterator)
        if use is None:
            return self._outer is not None and self._outer.begin(iterator)
        if use.error is None:
            raise InputGoneError(ONE_RUN)
        return True

    def note(self, iterator: object, error: Exception | None = None) -> None:
        """Note that this attempt has read an iterator, with the iterator's own error if it may continue after that."""
        self._current.add(iterator, error)
        if self._outer is not None:
            self._outer.note(iterator, error if self._outer_keeps_elements else None)

    def note_idle(self, queue: object) -> None:
        """Note that this attempt has read a queue, and was waiting for more. It counts as used only after a loss."""
        self._idle_queues.add(queue)
        if self._outer is None:
            return
        if self._outer_keeps_elements:
            self._outer.note_idle(queue)
        else:
            self._outer.note(queue)

    def note_loss(self) -> None:
        """Note that a stage of this attempt was closed with elements that had not reached the `retry`."""
        self._has_loss = True
        if self._outer is not None:
            self._outer.note_loss()

    def fail_attempt(self, error: Exception) -> None:
        """End the attempt, after it was closed. An iterator's elements were all emitted only if its own error came."""
        for queue in self._idle_queues if self._has_loss else ():
            self.note(queue)
        self._idle_queues.clear()
        self._has_loss = False
        for iterator, own_error in self._previous:
            self._older.add(iterator, own_error)
        self._previous = _Uses()
        for iterator, own_error in self._current:
            self._previous.add(iterator, own_error if own_error is error else None)
        self._current = _Uses()
        self._has_failed = True


class RetriedIterator:
    """One attempt's use of an iterator before a `retry`."""

    def __init__(self, iterator: object, used: UsedIterators, *, keeps_elements: bool) -> None:
        self._iterator = iterator
        self._used = used
        self._keeps_elements = keeps_elements
        self._must_continue = used.begin(iterator)
        self._error: Exception | None = None
        used.note(iterator)  # already now, so that an input of `merge` is among the first, whenever it ends

    def watched[T](self, elements: Iterator[T]) -> Iterator[T]:
        """Yield the elements of a synchronous iterator."""
        try:
            for element in elements:
                self._must_continue = False
                yield element
        except Exception as error:
            self._error = error
            raise
        self._check_end()

    async def next[T](self, elements: AsyncIterator[T]) -> T:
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
        self._used.note(self._iterator, self._error if self._keeps_elements else None)
