"""`AnsweringConnection`: limits the wait for a server that hangs.

The server itself ends statements that take too long, and TCP detects a machine that is gone. Neither helps if the
server process is stopped or its disk hangs: the machine responds, but the server does not. So the client also limits
the wait. It gives up a little later than the server would have ended the statement, and then treats the connection as
lost.
"""

import time
from collections.abc import Callable, Generator
from typing import Any, TypeVar

import psycopg
from psycopg.abc import PQGen
from psycopg.waiting import Wait

RV = TypeVar("RV")

MARGIN_SECONDS = 10.0
"""How long after the server's own time limit a statement is given up."""


class AnsweringConnection(psycopg.Connection[tuple[object, ...]]):
    """A connection that closes itself when the server does not answer.

    Attributes:
        answer_seconds: how long an answer may take.
        when_waiting: called whenever everything has been sent and only the answer is awaited.
    """

    answer_seconds = MARGIN_SECONDS
    when_waiting: Callable[[], None] | None = None

    def wait(self, gen: PQGen[RV], *args: Any, **kwargs: Any) -> RV:
        """Wait for the server. psycopg waits in short intervals and reports after each one that nothing arrived.

        Raises:
            OperationalError: nothing arrived for too long; the connection is closed.
        """
        try:
            return super().wait(self._limited(gen), *args, **kwargs)
        except _SilentServerError as error:
            self.close()
            raise psycopg.OperationalError(f"the server did not answer within {self.answer_seconds:g} s") from error

    def _limited(self, waiting: PQGen[RV]) -> Generator[Any, Any, RV]:
        deadline = time.monotonic() + self.answer_seconds
        try:
            wanted, said = next(waiting), False
            while True:
                if not said and wanted == Wait.R:
                    said = True
                    if self.when_waiting is not None:
                        self.when_waiting()
                ready = yield wanted
                if ready:
                    deadline = time.monotonic() + self.answer_seconds
                elif time.monotonic() > deadline:
                    raise _SilentServerError
                wanted = waiting.send(ready)
        except StopIteration as ended:
            return ended.value  # type: ignore[no-any-return] # the result of the wrapped generator
        finally:
            waiting.close()


class _SilentServerError(Exception):
    """The server did not answer in time."""
