"""`RebuildRequests`: any process can ask for the rebuild of a view; the process with the handlers does it.

Requests and their outcomes are events in the stream `calliope:rebuilds:<name>`. So a request also waits for the next
start of the projection, and a rebuild that was killed starts again. One rebuild answers all requests before its start.
"""

from dataclasses import dataclass

from calliope.domain.reacting.foreign_events import is_own, own_stream
from calliope.event import event
from calliope.journal import Journal


@event("calliope.rebuild-requested")
@dataclass(frozen=True)
class RebuildRequested:
    """The view of a projection should be rebuilt."""


@event("calliope.rebuild-ended")
@dataclass(frozen=True)
class RebuildEnded:
    """A requested rebuild has ended.

    Attributes:
        request: the sequence number of the last request before it started.
        error: why the old view stays; empty if the new view is in use.
    """

    request: int
    error: str


class RebuildRequests:
    """The requests to rebuild the view of one projection.

    Attributes:
        requested: the number of the last request, as of the last `load`; 0 if there is none.
        answered: the number of the last request whose rebuild has ended.
        error: why that rebuild failed; empty if it succeeded.
    """

    def __init__(self, journal: Journal, name: str) -> None:
        self._stream = own_stream(journal, f"calliope:rebuilds:{name}", RebuildRequested | RebuildEnded)
        self._seen = self.requested = self.answered = 0
        self.error = ""

    @property
    def is_refused(self) -> bool:
        """Whether `error` says that the target allows no rebuild. Then none has begun, and nothing needs a repair."""
        return "cannot be rebuilt" in self.error  # the stored answer has only the text, and all targets use these words

    async def load(self) -> None:
        """Read the events since the last call."""
        async for record in self._stream.records(self._seen):
            self._seen = record.sequence_number
            if isinstance(record.data, RebuildRequested):
                self.requested = record.sequence_number
            elif is_own(record) and record.data.request > self.answered:
                self.answered, self.error = record.data.request, record.data.error

    async def request(self) -> int:
        """Ask for a rebuild, and return the number of the request."""
        return (await self._stream.persist(RebuildRequested())).records[0].sequence_number

    async def answer(self, request: int, error: str) -> None:
        """Record the outcome of a rebuild. Of several answers to one request, the first counts."""
        await self._stream.persist(RebuildEnded(request, error), event_id=f"ended-{request}")

    async def wait_for_request(self, after: int) -> int:
        """Return the number of the last request as soon as it is higher than `after`."""
        while self.requested <= after:
            await self._wait()
        return self.requested

    async def wait_for_answer(self, request: int) -> None:
        """Return when the rebuild for a request has ended; `error` tells the outcome."""
        while self.answered < request:
            await self._wait()

    async def _wait(self) -> None:
        await self._stream.live_records(self._seen).run_first()
        await self.load()
