"""`SharedKeys`: keeps the key store of one journal in step with the stream `calliope:keys`.

Every process that opens the journal with its keys has one. Each step can be repeated, and processes can take the same
step at the same time.
"""

import logging
from collections.abc import Collection, Mapping
from contextlib import aclosing, suppress
from secrets import token_bytes

import anyio

from calliope.errors import ReadOnlyJournalError
from calliope.personal.forgetting import Erasures, in_portions
from calliope.personal.key_store import KEY_ID_BYTES, Key
from calliope.shared_keys.erasing import carry_out
from calliope.shared_keys.events import KeyEvent, KeysSent, KeysWanted, NoticesDone, PeopleForgotten, key_of, person_of
from calliope.shared_keys.imported import imported_keys
from calliope.shared_keys.ledger import Ledger, Receiver
from calliope.shared_keys.stream import KeyStream, replica_id_of
from calliope.stores.replica.log_state import is_node_log
lazy from calliope.shared_keys import envelopes  # only a program with keys loads `cryptography`

WAIT_SECONDS = 10.0
"""How long a query waits for a key that another replica must send. A live query then logs a warning and waits on."""

LOOK_AGAIN_SECONDS = 0.5
"""How often a waiting reader looks whether another process has stored the key."""

_logger = logging.getLogger(__name__)


class SharedKeys:
    """The keys that a journal shares with other replicas.

    Attributes:
        keyring: the keys of the journal.
        erasures: its record of destroyed keys.
        stream: the stream `calliope:keys`.
        ledger: the fold of the stream, as of the last `catch_up`.
        through: the sequence number of the last event in the ledger.
    """

    def __init__(self, erasures: Erasures, stream: KeyStream) -> None:
        self.keyring = erasures.keyring
        self.stream = stream
        self.erasures = erasures
        self._lock = anyio.Lock()
        self._begin()

    def _begin(self) -> None:
        self.ledger = Ledger()
        self.through = self._opened_through = 0
        self._setbacks = len(self.stream.store.tail.setbacks)

    async def catch_up(self) -> None:
        """Read the new events, store the keys that they bring, and destroy those that must go."""
        async with self._lock:
            if self._setbacks != len(self.stream.store.tail.setbacks):  # the store has lost its newest events
                self._begin()
            async for events, through in self.stream.pages(self.through):
                for event in filter(self._is_usable, events):
                    self.ledger.apply(event)
                self.through = through
            await self._receive()  # first, because a receiver that must go may have envelopes of other people
            await carry_out(self.ledger, self.erasures, self.stream)

    def enrolment(self) -> list[KeyEvent]:
        """Return the event that tells the other replicas to wait for this one, if they do not know its keys yet.

        A node with keys announces a receiver. But the node may have none, while another process of its journal has.
        """
        store = self.stream.store
        own = replica_id_of(store)
        return [NoticesDone(own, ())] if is_node_log(store.log_id) and own not in self.ledger.undone else []

    async def enrol(self, node_id: str) -> None:
        """Write that event, or leave it to the first node. A journal that cannot be written gets no personal data.

        `node_id` is that of the node that opens the journal, if any. Under a new id, it announces itself. Erasures
        would wait for ever for the earlier id, which has never had keys.
        """
        if not is_node_log(self.stream.store.log_id) and not self.keyring.read_only:
            await self.stream.note_keys()
        if node_id in ("", replica_id_of(self.stream.store)) and (events := self.enrolment()):
            with suppress(ReadOnlyJournalError):
                await self.stream.write(events, replica_id_of(self.stream.store))

    def is_pending(self, key_id: bytes) -> bool:
        """Return whether a replica made this key, and it has not arrived here."""
        return key_id in self.ledger.missing

    async def wait_for(self, key_ids: Collection[bytes], *, for_ever: bool) -> None:
        """Return when none of the keys is pending, or after `WAIT_SECONDS` unless `for_ever` is set."""
        await self.catch_up()
        with anyio.move_on_after(WAIT_SECONDS):
            await self._arrival(key_ids)
            return
        await self.catch_up()  # the last one may have been cancelled between a notice and its effects
        if for_ever:
            _logger.warning("a live query waits for a key of personal data: connect a replica that has it")
            await self._arrival(key_ids)

    async def forget(self, subjects: Collection[str]) -> int:
        """Forget people here, and on all replicas if the journal has a log. Return how many of them had a key."""
        people, store = {person_of(subject): subject for subject in subjects}, self.stream.store
        await self.catch_up()
        imported, receivers = await imported_keys(self.stream, people.keys())
        owners = imported | {key_id: person for person in people for key_id in self.ledger.keys_of(person)}
        held = {key_id: owners[key_id] for key_id in await self.held(owners)}
        known = {*filter(self.ledger.keys_of, people), *held.values()}
        count = len(known) + len(await self.keyring.ids_of([people[person] for person in people.keys() - known]))
        if not self.through and not store.log_id:
            copied = await self.keyring.left_of([*imported, *receivers]) if imported else []
            await self.erasures.destroy(copied, {people[person] for person in imported.values()})
            await self.erasures.forget(subjects)
        elif people:  # also people who are unknown here: another replica may know them
            await self.keyring.fetch(held)
            notices = [self._notice({person: people[person] for person in some}, held) for some in in_portions(people)]
            await self.stream.write(notices, replica_id_of(store) or store.journal_id)
            await self.catch_up()
        return count

    async def held(self, key_ids: Collection[bytes]) -> dict[bytes, bytes]:
        """Return the secrets of those keys that the key store has."""
        return {key_id: secret for key_id, secret in (await self.keyring.find(key_ids)).items() if secret is not None}

    def sent_to(self, receiver: Receiver, secrets: Mapping[bytes, bytes]) -> KeysSent:
        """Return the event that brings keys to a receiver."""
        return KeysSent(receiver.id, tuple(secrets), envelopes.envelope_of(secrets.values(), receiver.public_key))

    def announcement(self, replica_id: str, key: Key) -> KeysWanted:
        """Return the event that makes a key the receiver of a replica."""
        return KeysWanted(replica_id, key.id, envelopes.public_key_of(key.secret))

    def _notice(self, people: Mapping[bytes, str], held: Mapping[bytes, bytes]) -> PeopleForgotten:
        """Return the notice about people. `held` has the keys that this replica holds, each with its person."""
        keys = [(key_id, people[person]) for key_id, person in held.items() if person in people]
        boxes = [self.keyring.encrypted_with(subject.encode(), [key_id]) for key_id, subject in keys]
        return PeopleForgotten(token_bytes(KEY_ID_BYTES), tuple(people), tuple(filter(None, boxes)))

    def _is_usable(self, event: KeyEvent) -> bool:
        if isinstance(event, KeysWanted):
            try:
                envelopes.envelope_of((), event.public_key)
            except ValueError:
                _logger.error("replica %r announced an invalid public key; it is ignored", event.replica_id)
                return False
        return True

    async def _arrival(self, key_ids: Collection[bytes]) -> None:
        while any(map(self.is_pending, key_ids)):
            with anyio.move_on_after(LOOK_AGAIN_SECONDS):
                await self.stream.wait(self.through)
            await self.catch_up()

    async def _receive(self) -> None:
        """Open the new envelopes. They are read again, after all notices, so that no forgotten key is stored."""
        missing = self.ledger.missing
        missing.difference_update(await self.keyring.find(list(missing)))
        if missing and self._opened_through < self.through and not self.keyring.read_only:
            async with aclosing(self.stream.pages(self._opened_through)) as pages:
                async for events, _ in pages:
                    sent = [each for each in events if isinstance(each, KeysSent) and not missing.isdisjoint(each.keys)]
                    if keys := [key for key in await self._keys_in(sent) if key.id in missing]:
                        await self.keyring.add(keys)
                        missing.difference_update([key.id for key in keys])
        self._opened_through = self.through

    async def _keys_in(self, sent: list[KeysSent]) -> list[Key]:
        ours = await self.held({each.receiver for each in sent})
        return [
            key_of(secret)
            for each in sent
            if each.receiver in ours
            for secret in envelopes.secrets_in(each.envelope, ours[each.receiver])
        ]
