"""`KeyHandover`: a replica that leaves makes sure that members which stay have its keys of personal data.

An envelope in the stream proves nothing: its receiver may have lost its key store, or be leaving too. So the
replica asks for its own keys, and a key is handed over once another replica has sent it. Only its holders can do
that, and a replica that is leaving does not. If it begins to leave later, it hands this key over too.

The request names the public key `NOWHERE`, so a node without keys can ask too, and an answer has no envelope.
"""

from collections.abc import Collection
from secrets import token_bytes

from calliope.journal import Journal
from calliope.personal.forgetting import in_portions
from calliope.personal.key_store import KEY_ID_BYTES
from calliope.shared_keys.events import NOWHERE, KeysWanted
from calliope.shared_keys.ledger import Ledger
from calliope.shared_keys.stream import KeyStream
from calliope.stores.store import Store
from replication.personal.exchange import KeyExchange


class KeyHandover:
    """One attempt to hand over the keys.

    Args:
        journal: the node's journal.
        store: its store.
        replica_id: this replica.
        former_ids: the ids that the journal had before.
        exchange: sends keys; None if the node was opened without keys.
    """

    def __init__(
        self,
        journal: Journal,
        store: Store,
        replica_id: str,
        former_ids: Collection[str],
        exchange: KeyExchange | None,
    ) -> None:
        self._shared = journal.shared_keys
        self._stream = KeyStream(store, journal.now)
        self._replica_id = replica_id
        self._own_ids = {replica_id, *former_ids}
        self._exchange = exchange
        self._ledger = Ledger()
        self._through = 0
        self._receivers: set[bytes] = set()
        self._missing: set[bytes] = set()

    @property
    def missing_count(self) -> int:
        """How many keys were not handed over at the last `look`."""
        return len(self._missing)

    @property
    def shortfall(self) -> str:
        """Which keys were not handed over at the last `look`, why, and what to do; empty if all were."""
        if not self._missing:
            return ""
        others = sorted(self._ledger.replicas - self._own_ids)
        if not others:
            remedy = "no other member has a key store, so add one that has"
        else:
            remedy = f"let a member with keys run and stay ({', '.join(map(repr, others[:5]))})"
        if self._shared is None:
            remedy += ", and open this node with its keys"
        what = f"no member that stays has confirmed {len(self._missing):,} of its keys of personal data"
        return f"{what}: {remedy}; or pass abandon_keys=True (--abandon-keys) if that data may become unreadable"

    async def look(self) -> None:
        """Find the keys that this replica has, or may have in a store that is not open, and that no other has sent."""
        if self._shared is None:
            async for events, through in self._stream.pages(self._through):
                for event in events:
                    self._ledger.apply(event)
                self._through = through
        else:
            await self._shared.catch_up()
            self._ledger, self._through = self._shared.ledger, self._shared.through
        ledger = self._ledger
        ours = ledger.given_to(self._own_ids) | (ledger.keys.keys() - ledger.missing)
        self._missing = {key_id for key_id in ours if self._receivers.isdisjoint(ledger.keys[key_id].receivers)}

    async def send(self) -> None:
        """Send the keys that other replicas lack."""
        if self._exchange is not None:
            await self._exchange.step(for_others=True)

    async def ask(self) -> None:
        """Send keys, and ask for those that are not handed over."""
        await self.send()
        await self.look()
        asked = [each.asked for each in self._ledger.receivers if each.id in self._receivers]
        unasked = self._missing.difference(*asked)
        if unasked and self._ledger.replicas - self._own_ids:
            receiver = token_bytes(KEY_ID_BYTES)  # a new one, so that each answer follows this request
            self._receivers.add(receiver)
            for some in in_portions(unasked):
                await self._stream.write([KeysWanted(self._replica_id, receiver, NOWHERE, some)], self._replica_id)

    async def changed(self) -> None:
        """Return when another `look` may find fewer keys."""
        if self._missing:
            await self._stream.wait(self._through)

    def hold_back(self, *, is_leaving: bool) -> None:
        """Stop confirming the keys of other replicas that leave, or begin again."""
        if self._exchange is not None:
            self._exchange.is_leaving = is_leaving
