"""`KeyExchange`: the task of a node that asks for keys of personal data, sends them, and carries out notices.

It only reads and writes the stream `calliope:keys`, so keys take every path that events take.
"""

import logging
from random import uniform

import anyio

from calliope.errors import JournalClosedError
from calliope.personal.forgetting import in_portions
from calliope.shared_keys.events import NOWHERE, KeyEvent, KeysSent, KeysWanted, ReplicaRemoved, new_key
from calliope.shared_keys.ledger import Receiver
from calliope.shared_keys.shared_keys import SharedKeys
from replication.core.replica import ReplicaCore

logger = logging.getLogger("calliope.replication")


class KeyExchange:
    """Exchanges keys with the other replicas.

    Args:
        shared: the shared keys of the node's journal.
        core: the protocol. The pauses follow its times.

    Attributes:
        is_leaving: whether this replica is leaving. It then asks for no keys, and confirms none; see `handover.py`.
    """

    def __init__(self, shared: SharedKeys, core: ReplicaCore) -> None:
        self.is_leaving = False
        self._core = core
        self._shared = shared
        self._replica_id = core.replica_id
        self._settings = core.settings
        self._lock = anyio.Lock()
        self._has_reported = False

    @property
    def has_keys(self) -> bool:
        """Whether replicated streams have personal data, as of the last step."""
        return bool(self._shared.ledger.keys)

    def knows(self, replica_id: str) -> bool:
        """Return whether erasures wait for a replica. A moved journal brings such replicas, which are no members."""
        return replica_id in self._shared.ledger.undone

    async def has_unsent_keys(self) -> bool:
        """Return whether a key here has gone to no other member, or one that was made here is owed to a replica."""
        await self._shared.catch_up()
        ledger, own = self._shared.ledger, self._replica_id
        others = [receiver for receiver in ledger.receivers if receiver.replica_id != own]
        if any(ledger.keys[key_id].maker == own for receiver in others for key_id in self._owed_to(receiver)):
            return True
        # A member has no receiver if it has no key store, or has yet to carry out a notice. Nothing is owed to it.
        removed = self._removed()
        holders = ledger.undone.keys() - ledger.removed - removed - {own, *self._core.inherited.former}
        only_here = ledger.keys.keys() - ledger.missing - ledger.given_to(holders)
        return not only_here <= self._shared.erasures.recorded

    def _removed(self) -> set[str]:
        """Return the replicas that were removed from the cluster, which may include this one."""
        return self._core.fences.keys() | ({self._replica_id} if self._core.is_removed else set())

    async def run(self) -> None:
        """Run until cancelled. While the key store fails, the node still replicates events."""
        while True:
            try:
                await self._follow()
            except JournalClosedError:
                raise
            except Exception as error:  # a program's own key store can raise any error
                logger.error("keys of personal data are not exchanged or destroyed; trying again: %r", error)
                await anyio.sleep(self._settings.resend_after_seconds)

    async def step(self, *, for_others: bool) -> int:
        """Do what the stream asks of this replica now. Return the sequence number up to which that is done.

        Args:
            for_others: whether to send keys that other replicas made, too.
        """
        async with self._lock:
            await self._shared.catch_up()
            through = self._shared.through
            removed = self._removed()
            if self._replica_id in removed | self._shared.ledger.removed:
                if self._replica_id not in removed and not self._has_reported:
                    self._has_reported = True
                    logger.error(
                        "replica %s exchanges no keys of personal data: its id was removed, perhaps in a cluster from "
                        "which a journal has moved here; start it with another replica id, unless a replica that had "
                        "removed it is just returning with its keys",
                        self._replica_id,
                    )
                return through
            for replica_id in removed & (self._shared.ledger.undone.keys() - self._shared.ledger.removed):
                await self._write(ReplicaRemoved(replica_id))
            for replica_id in (self._shared.ledger.removed & self._core.inherited.withdrawn) - removed:
                await self._write(ReplicaRemoved(replica_id, is_withdrawn=True))
            if not self.is_leaving:
                await self._ask()
            for receiver in self._shared.ledger.receivers:
                await self._send(receiver, for_others=for_others)
            return through

    async def _follow(self) -> None:
        """Send this replica's keys at once, and others after a random pause, so that not every holder sends them."""
        never = helps_at = float("inf")
        while True:
            helps = anyio.current_time() >= helps_at
            through = await self.step(for_others=helps)
            now = anyio.current_time()
            if not any(map(self._owed_to, self._shared.ledger.receivers)):
                helps_at = never
            elif helps or helps_at == never:
                helps_at = now + self._settings.gossip_interval_seconds * uniform(1, 4)
            with anyio.move_on_after(min(helps_at - now, self._settings.dead_after_seconds)):  # to notice removals
                await self._shared.stream.wait(through)

    async def _ask(self) -> None:
        """Announce a receiver if this replica has none. Otherwise ask for the keys that no replica is about to send."""
        shared, ledger = self._shared, self._shared.ledger
        own = next((r for r in ledger.receivers if r.replica_id == self._replica_id and ledger.is_newest(r)), None)
        if own is None or not await shared.held([own.id]):
            key = new_key()
            await shared.keyring.add([key])
            await self._write(shared.announcement(self._replica_id, key))
        elif ledger.missing - ledger.owed_to(own):
            await shared.catch_up()  # another task may be opening their envelopes
            for some in in_portions(ledger.missing - ledger.owed_to(own)):
                await self._write(KeysWanted(own.replica_id, own.id, own.public_key, some))

    async def _send(self, receiver: Receiver, *, for_others: bool) -> None:
        keys = self._shared.ledger.keys
        owed = [key_id for key_id in self._owed_to(receiver) if for_others or keys[key_id].maker == self._replica_id]
        for some in in_portions(owed):
            if secrets := await self._shared.held(self._owed_to(receiver).intersection(some)):
                if receiver.public_key == NOWHERE:  # a proof that we hold the keys; see `handover.py`
                    await self._write(KeysSent(receiver.id, tuple(secrets), b""))
                else:
                    await self._write(self._shared.sent_to(receiver, secrets))

    def _owed_to(self, receiver: Receiver) -> set[bytes]:
        if self.is_leaving and receiver.public_key == NOWHERE:
            return set()
        return self._shared.ledger.owed_to(receiver) - self._shared.ledger.missing

    async def _write(self, event: KeyEvent) -> None:
        await self._shared.stream.write([event], self._replica_id)
        await self._shared.catch_up()
