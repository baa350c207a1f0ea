"""Pull in the background, for stages that wait for more than one thing.

A pull cannot be interrupted and resumed. So a stage that must also react to another inlet, a clock or a consumer uses
a `Pump`: a background task that pulls *only on request*, so that nothing runs ahead of the demand by itself. The pump
reports every change to its owner with a plain function call. The owner waits for these calls with a `Signal`.
"""

from collections.abc import Callable, Sequence

import anyio

from calliope.flow.demand import ALL, Demand, pull
from calliope.flow.inlet import Inlet
from calliope.flow.running.closing import close
from calliope.runtime.tasks import host
from calliope.runtime.tasks.by_hand import is_by_hand
from calliope.runtime.tasks.cancellation import follows_cancellation
from calliope.runtime.waking import Signal


async def offered[T](signal: Signal, offer: Callable[[int], Sequence[T] | None], limit: int) -> Sequence[T]:
    """Call `offer(limit)` after each signal until it returns something other than None, and return that."""
    while (chunk := offer(limit)) is None:
        await signal.wait()
    return chunk


class Pump[T]:
    """Pulls an inlet in its own task, one chunk per request, and closes it in that task.

    Args:
        inlet: the inlet to pull; the pump owns it.
        changed: called when a chunk, the end or an error has arrived.
    """

    def __init__(self, inlet: Inlet[T], changed: Callable[[], None]) -> None:
        self._inlet = inlet
        self._changed = changed
        self._chunk: Sequence[T] = ()
        self._wanted = 0
        self._demand = ALL
        self._wake = Signal()
        self._task: host.Background | None = None
        self._pulling = False
        self._stopped = False
        self._closed = False
        self._ended = False
        self.error: BaseException | None = None
        self._closing_error: BaseException | None = None

    @property
    def waiting(self) -> int:
        """The number of elements that have arrived and were not taken."""
        return len(self._chunk)

    @property
    def finished(self) -> bool:
        """Whether the inlet has ended and all its elements were taken."""
        return self._ended and not self._chunk

    def check(self) -> None:
        """If upstream ended with an error and all elements before it were taken, raise that error."""
        if self.error is not None and not self._chunk:
            raise self.error

    def request(self, limit: int, demand: Demand) -> None:
        """Start a pull. A demand below the limit is raised to it.

        Do nothing if a pull is running, if elements of the last pull are left, or if the inlet has ended.
        """
        if self._wanted or self._pulling or self._chunk or self._ended or self._stopped:
            return
        self._wanted = limit
        self._demand = demand if demand.total >= limit else demand.of(limit)
        if self._task is None:
            self._task = host.start(self._run)
        else:
            self._wake.set()

    def take(self, limit: int) -> Sequence[T]:
        """Remove and return at most `limit` of the elements that have arrived."""
        taken = self._chunk if len(self._chunk) <= limit else self._chunk[:limit]
        self._chunk = self._chunk[len(taken) :]
        return taken

    async def _run(self) -> None:
        try:
            while not (self._ended or self._stopped):
                if self._wanted:
                    await self._pull()
                else:
                    await self._wake.wait()
        except anyio.get_cancelled_exc_class() as error:
            if not self._stopped:
                self.error = error
            raise
        except BaseException as error:
            # A pull can fail just as it is stopped. Only an error of its clean-up counts as an error of closing.
            if not self._stopped or follows_cancellation(error):
                self._record(error)
        finally:
            await self._end()

    async def _pull(self) -> None:
        self._pulling = True
        chunk = await pull(self._inlet, self._wanted, self._demand)
        self._pulling, self._wanted = False, 0
        if chunk:
            self._chunk = chunk
            self._changed()
        else:
            self._ended = True

    async def _end(self) -> None:
        self._pulling = False
        try:
            await self._close()
        except Exception as error:
            self._record(error)
        finally:
            self._ended = True
            self._changed()

    def _record(self, error: BaseException) -> None:
        if self._stopped:
            self._closing_error = self._closing_error or error
        else:
            self.error = self.error or error

    async def _close(self) -> None:
        if not self._closed:
            self._closed = True
            await close(self._inlet)

    async def aclose(self) -> None:
        """Cancel a running pull and return when the inlet is closed.

        When closing by hand, close the inlet here if no pull is running; otherwise the task that pulls closes it.
        """
        self._stopped = True
        self._chunk, self.error = (), None
        self._wake.set()
        if self._task is None or (is_by_hand() and not self._pulling):
            await self._close()
            return
        if self._pulling:
            self._task.cancel()
        if not is_by_hand():
            await self._aclose_task(self._task)

    async def _aclose_task(self, task: host.Background) -> None:
        with anyio.CancelScope(shield=True):
            await task.wait()
        error, self._closing_error = self._closing_error, None
        if error is not None:
            raise error
