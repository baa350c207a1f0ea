"""`NatsLease`: ensures that at most one node at a time uses a journal as a replica.

1. The holder renews a note every `RENEW_SECONDS`, each time expecting that the previous note was its own. A second node
   watches the note. If it changes, the holder is alive, and the second node is rejected. If it stays the same for
   `LOST_SECONDS`, by the second node's own clock, the holder counts as dead.
2. A holder can be disconnected or suspended, and continue later. So the replica's log also names the holder, and every
   write of a node checks that name (a fencing token). A node that takes over the note puts its own name into the log;
   from then on the previous holder cannot write.
3. A holder that finds the note of another node ends.

So clocks of different machines are never compared, and no write depends on a clock. Ordinary writers of replicated
streams need no lease: the log numbers their events.
"""

import asyncio
import time

from calliope.errors import CalliopeError, JournalBusyError
from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.log import NatsLog, Raw
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica.commit import new_name
from calliope.stores.nats.subjects import NatsSubjects

RENEW_SECONDS = 1.0
"""How often the holder renews its note."""

LOST_SECONDS = 6.0
"""How long a note must stay the same before its holder counts as dead."""

NOBODY = b""
"""The content of the note after its holder released it."""


class NatsLease:
    """The hold of a node on a journal. Used in the store's thread.

    Args:
        publisher: publishes the note.
        notes: the stream that contains it.
        subjects: the subjects of the journal.

    Attributes:
        holder: the name of this node.
    """

    def __init__(self, publisher: Publisher, notes: NatsLog, subjects: NatsSubjects) -> None:
        self.holder = new_name()
        self._address: NatsAddress = publisher.connection.address
        self._publisher = publisher
        self._notes = notes
        self._subject = subjects.lease
        self._sequence = 0
        self._is_wanted = True
        self._turn = asyncio.Lock()

    async def take(self) -> None:
        """Take over the note when no node holds it. This is known immediately, or after `LOST_SECONDS`.

        Raises:
            JournalBusyError: another node holds the journal.
        """
        seen = await self._notes.last(self._subject)
        if seen is not None and seen.data != NOBODY:
            await self._watch(seen)
        if not await self._renewed(0 if seen is None else seen.sequence):
            raise JournalBusyError(f"another node runs on {self._address.shown}")
        if not self._is_wanted:  # the node was cancelled meanwhile
            await self.release()

    async def renew(self) -> None:
        """Renew the note. While no server can be reached, this is impossible, but so is every write.

        Raises:
            JournalBusyError: another node holds the journal, or has held it meanwhile.
        """
        try:
            async with self._turn:
                renewed = await self._renewed(self._sequence)
        except CalliopeError, NoAnswerError:
            return
        if not renewed:
            raise taken_over(self._address)

    async def release(self) -> None:
        """Release the note if a server can be reached; otherwise other nodes wait until this holder counts as dead."""
        self._is_wanted = False
        if not self._sequence:
            return
        try:
            async with self._turn:
                if not await self._released() and await self._renewed(self._sequence):  # the notes may have gone back
                    await self._released()
        except CalliopeError, NoAnswerError:
            return

    async def _released(self) -> bool:
        return await self._publisher.publish([(self._subject, NOBODY)], self._sequence) is not None

    async def _watch(self, seen: Raw) -> None:
        """Return when a note has stayed the same for long enough. Times without quick answers do not count."""
        begun = looked = time.monotonic()
        while looked - begun < LOST_SECONDS:
            await asyncio.sleep(RENEW_SECONDS / 4)
            now = await self._notes.last(self._subject)
            if now is None or now.sequence != seen.sequence:
                raise JournalBusyError(f"another node runs on {self._address.shown}")
            before, looked = looked, time.monotonic()
            if looked - before > RENEW_SECONDS:
                begun = looked  # the holder may not have reached the server either

    async def _renewed(self, after: int) -> bool:
        """Write the note of this node after another message; return whether that was still the last one."""
        sequence = await self._publisher.publish([(self._subject, self.holder.encode())], after)
        if sequence is None:  # another node's note is there, or our own, and its acknowledgement was lost
            found: Raw | None = await self._notes.last(self._subject)
            if found is None or found.data != self.holder.encode():
                return False
            sequence = found.sequence
        self._sequence = sequence
        return True


def taken_over(address: NatsAddress) -> JournalBusyError:
    """Return the error for a node that was replaced."""
    return JournalBusyError(
        f"another node took over {address.shown} while this node was disconnected from the server; nothing was written"
    )
