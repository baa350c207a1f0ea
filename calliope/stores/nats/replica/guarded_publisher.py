"""`GuardedPublisher`: publishes nothing that relies on a commit which the server has lost.

A message waits for a server that is down. If that server returns without its last commits, the message must not follow:
a commit would continue a state that no longer exists, and a stream would get events that the log does not have. The
expected sequence number does not prevent that, because the server gives out the lost numbers again.
"""

import asyncio
import time
from collections.abc import Sequence

from calliope.runtime.setbacks import REFUSED, SetbackError
from calliope.stores.nats.client.connection import Check
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica.commits import NOTHING_STORED, NatsCommits, StoredCommit
from calliope.stores.retry import RETRY_SECONDS, Pauses

TRUST_SECONDS = RETRY_SECONDS[0] / 2
"""How long a commit counts as present on one connection. A restore of streams ends no connection, but requests fail
during it. This is shorter than any pause, so a check follows each failed request."""


class GuardedPublisher(Publisher):
    """Publishes the commits of a replica's log and their effects. Used in the store's thread.

    Args:
        publisher: shares its connection and its limits.
        commits: reads the log.

    Attributes:
        basis: the commit on which the next messages rely.
    """

    def __init__(self, publisher: Publisher, commits: NatsCommits) -> None:
        super().__init__(publisher.connection)
        self.basis = NOTHING_STORED
        self._window = publisher._window  # noqa: SLF001 - a member of the base class
        self._commits = commits
        self._seen_on, self._seen_at = 0, 0.0
        self._checking: asyncio.Event | None = None

    def rely_on(self, commit: StoredCommit, connection_number: int) -> None:
        """Take a commit as the basis. It was just read or written, on that connection or a later one."""
        self.basis, self._seen_on, self._seen_at = commit, connection_number, time.monotonic()

    async def check(self) -> None:
        """Raise `SetbackError` if the server has lost the basis."""
        asked_at = time.monotonic()
        while self.connection.number != self._seen_on or asked_at - self._seen_at >= TRUST_SECONDS:
            # Otherwise each waiting message would take the whole time again.
            if time.monotonic() - asked_at >= self.connection.address.timeout_seconds:
                raise NoAnswerError("the replica's log cannot be read", was_sent=True)
            if self._checking is None:
                await self._look_for_basis()
                return
            await self._checking.wait()  # a lock frees one message per turn of the loop, so each would be sent alone

    async def _look_for_basis(self) -> None:
        basis, number = self.basis, self.connection.number
        self._checking = done = asyncio.Event()
        try:
            _, is_lost = await self._commits.head_after(basis)
        except NoAnswerError as error:  # an earlier attempt may have sent the message
            raise NoAnswerError(str(error), was_sent=True) from error
        finally:
            self._checking = None
            done.set()
        if is_lost:
            raise SetbackError(REFUSED)
        if basis is self.basis:
            self.rely_on(basis, number)

    async def _publish(
        self, messages: Sequence[tuple[str, bytes, dict[str, str]]], pauses: Pauses | None, check: Check | None
    ) -> int | None:
        return await super()._publish(messages, pauses, check or self.check)
