"""`async for` over a source: an object instead of an async generator, so that a `break` closes upstream."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import Any

from calliope.flow.demand import ALL, Demand, Supplier
from calliope.flow.inlet import CHUNK, EVERYTHING, Inlet
from calliope.flow.running.close_on_break import dropper
from calliope.flow.running.closing import close


class SourceIterator[T](AsyncIterator[T]):
    """Iterates over one run of a source, element by element.

    The demand grows (1, 2, 4 … elements at a time, and everything after 512). So a loop that ends early has computed
    at most about twice as many elements as it used. Leaving the loop drops the iterator, which closes everything
    upstream. Code that keeps the iterator can continue to iterate, and must call `aclose()` at the end
    (`contextlib.aclosing`). After an error or a cancellation the iterator has ended, like an async generator.
    """

    def __init__(self, open: Callable[[], Inlet[T]]) -> None:  # noqa: A002 - the verb of the domain
        self._chunks = _Chunks(open)
        self._elements: Iterator[T] = iter(())

    def __aiter__(self) -> SourceIterator[T]:
        return self

    async def __anext__(self) -> T:
        while True:
            try:
                for element in self._elements:
                    return element
            except BaseException as error:  # a lazy chunk calls the functions of its stages only now
                self._elements = iter(())
                await self._chunks.end_with(error)
                raise
            if not (chunk := await self._chunks.next()):
                raise StopAsyncIteration
            self._elements = iter(chunk)

    async def aclose(self) -> None:
        """Close everything upstream, and drop the elements that were pulled but not returned yet."""
        self._elements = iter(())
        await self._chunks.aclose()

    def __del__(self) -> None:
        self._chunks.drop()


class _Chunks[T]:
    """The run behind an iterator. It does not refer to the iterator, so that a `break` always drops that."""

    def __init__(self, open: Callable[[], Inlet[T]]) -> None:  # noqa: A002 - the verb of the domain
        self._open = open
        self._inlet: Inlet[T] | None = None
        self._drop: Callable[[Inlet[Any]], None] | None = None
        self._demand = 1
        self._ended = False
        self._pulling = False

    async def next(self) -> Iterable[T]:
        if self._pulling:
            raise RuntimeError("another task is already waiting for this iterator's next element")
        self._pulling = True
        try:
            return await self._pull()
        finally:
            self._pulling = False

    async def _pull(self) -> Iterable[T]:
        if self._ended:
            return ()
        if self._inlet is None:  # only now, so that an iterator that is never used has nothing to close
            self._inlet, self._drop = self._open(), dropper()
        demand, self._demand = self._demand, self._demand * 2 if self._demand < CHUNK else EVERYTHING
        inlet, wanted = self._inlet, ALL if demand == EVERYTHING else Demand(demand, is_open_ended=True)
        try:
            chunk = await (inlet.deliver(demand, wanted) if isinstance(inlet, Supplier) else inlet.pull(demand))
        except BaseException as error:
            # Also after a cancellation: the interrupted pull may have lost elements, so the run cannot go on.
            await self.end_with(error)
            raise
        if not chunk:
            await self.aclose()
        return chunk

    async def aclose(self) -> None:
        self._ended = True
        inlet, self._inlet = self._inlet, None
        if inlet is not None:
            await close(inlet)

    async def end_with(self, error: BaseException) -> None:
        """Close upstream after an error, which the caller then raises."""
        try:
            await self.aclose()
        except Exception as second:
            error.add_note(f"closing the stream also failed: {second!r}")
        if isinstance(error, StopAsyncIteration):  # it would end the loop silently
            raise RuntimeError("a function given to a stage raised StopAsyncIteration") from error

    def drop(self) -> None:
        if self._inlet is not None and self._drop is not None:
            self._drop(self._inlet)
