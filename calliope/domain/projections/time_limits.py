"""`TimeLimits`: helps the transactions of a view fit the time limits of a PostgreSQL server.

`idle_in_transaction_session_timeout` and `transaction_timeout` end the session, and so does a pooler with such a limit.
A driver often reports only a lost connection, without the server's code. So every session that is lost during a
transaction counts as a possible timeout. The limits stay in force: administrators rely on them against stuck handlers.

* Handlers only queue their writes, so a session is idle for a whole batch. After the first loss, it gets a statement
  between handlers. Then only a single slow handler exceeds the limit for idle transactions.
* Only less work fits `transaction_timeout`. `Batches` halves a batch at each loss. It divides an erasure, or leaves a
  replay to a rebuild, only after repeated losses: one loss may be a failover, or the limit for idle transactions.

Other workers tell a slow batch from a frozen one by its heartbeats, and a rebuild must renew its turn. Both need the
event loop, which plain functions as handlers never yield to. So a long batch pauses between its handlers.
"""

import logging
import time
from collections.abc import Awaitable, Callable
from typing import Any

import anyio

from calliope.domain.projections.target import Transaction
from calliope.domain.reacting.outages import ATTEMPTS_PER_REMINDER

KEEP_ALIVE_SECONDS = 0.05
"""The shortest time between two statements that keep a session active. Quick handlers finish a batch sooner."""

BUSY_SECONDS = 1.0
"""How long the handlers of a batch run before a pause."""

PAUSE_SECONDS = 0.02
"""The length of that pause. One pass of the event loop is too little for a task that makes round trips."""

_STILL_LOST = (
    "projection %r has lost its database session in %d transactions in a row. If the server has an"
    " idle_in_transaction_session_timeout or a transaction_timeout, each call of a handler must fit that limit"
)

_logger = logging.getLogger(__name__)


class TimeLimits:
    """Counts the sessions that the transactions of one feed have lost.

    Args:
        name: the projection.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._has_lost_any = False
        self._losses_in_a_row = 0

    @property
    def are_exceeded(self) -> bool:
        """Whether the last transactions have all lost their sessions, although these were kept active."""
        return self._losses_in_a_row > 1

    def note_failure(self, transaction: Transaction[Any] | None) -> bool:
        """Return whether a transaction has lost its session, and count that. None: it failed before it had begun."""
        if transaction is None or not transaction._has_lost_session:  # noqa: SLF001 - not for users
            self._losses_in_a_row = 0
            return False
        self._has_lost_any = True
        self._losses_in_a_row += 1
        if self._losses_in_a_row % ATTEMPTS_PER_REMINDER == 0:
            _logger.warning(_STILL_LOST, self._name, self._losses_in_a_row)
        return True

    def note_commit(self) -> None:
        """Note that a transaction has fitted the limits."""
        self._losses_in_a_row = 0

    def keep_alive(self, transaction: Transaction[Any]) -> Callable[[], Awaitable[None]] | None:
        """Return the function to call after each handler of a transaction; None if it is not on PostgreSQL."""
        ping = transaction._ping  # noqa: SLF001 - not for users
        if ping is None:
            return None
        pinged_at = paused_at = time.monotonic()

        async def after_handler() -> None:
            nonlocal pinged_at, paused_at
            now = time.monotonic()
            if self._has_lost_any and now - pinged_at >= KEEP_ALIVE_SECONDS:
                await ping()
                pinged_at = time.monotonic()
            if now - paused_at >= BUSY_SECONDS:
                await anyio.sleep(PAUSE_SECONDS)
                paused_at = time.monotonic()

        return after_handler
