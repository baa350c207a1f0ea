"""`WritingKeys`: finds or makes the keys with which a journal encrypts events of replicated streams.

A writer never waits for another replica: if no key of a person is here, it makes one more.

Invariant: a key is durable in the key store, and then in the ledger, before an event that needs it is written.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from calliope.limits import STREAM_ID_BYTES_MAX, checked_text
from calliope.personal.forgetting import in_portions
from calliope.personal.needs import Need, subjects_with_keys
from calliope.runtime.waking import SharedReads
from calliope.shared_keys.events import KeysMade, NewKey, new_key, person_of
from calliope.shared_keys.shared_keys import SharedKeys
from calliope.shared_keys.stream import replica_id_of


class WritingKeys:
    """Encrypts with shared keys; see `calliope.personal.sharing.Encrypting`."""

    def __init__(self, shared: SharedKeys) -> None:
        self._shared = shared
        self._rounds: SharedReads[None] = SharedReads()
        self._lacking: set[str] = set()
        self._wanted: set[str] = set()

    async def encoded[T](self, encode: Callable[[], T], replica_id: str, needs: Mapping[str, Need]) -> T:
        """Return the result of `encode`. If it lacked keys, make them and call it again."""
        people = await subjects_with_keys(self._shared.keyring, needs, Need.KEY_UNLESS_FORGOTTEN)
        while True:
            await self._fetch(people)
            self._lacking = lacking = set[str]()
            result = encode()
            if not lacking:
                return result
            self._wanted |= lacking
            await self._rounds.latest(partial(self._provide, replica_id))  # the callers that wait share the next commit

    def encrypted(self, content: bytes, subjects: Sequence[str]) -> bytes:
        """Return the box of a value. Without a key the box is empty, and `encoded` drops the result."""
        key_ids = [key_id for key_id in map(self._key_of, subjects) if key_id is not None]
        box = self._shared.keyring.encrypted_with(content, key_ids) if len(key_ids) == len(subjects) else None
        if box is None:
            self._lacking.update([checked_text("the name of a person", each, STREAM_ID_BYTES_MAX) for each in subjects])
        return box or b""

    async def _fetch(self, subjects: Collection[str]) -> None:
        if subjects:
            ledger = self._shared.ledger
            await self._shared.keyring.fetch([each for name in subjects for each in ledger.keys_of(person_of(name))])

    def _key_of(self, subject: str) -> bytes | None:
        return next(filter(self._shared.keyring.has, self._shared.ledger.keys_of(person_of(subject))), None)

    async def _provide(self, writer: str) -> None:
        subjects, self._wanted = self._wanted, set()
        if not subjects:  # a round that failed has taken them, so their callers ask again
            return
        replica_id = replica_id_of(self._shared.stream.store) or writer
        await self._shared.catch_up()
        await self._fetch(subjects)
        for people in in_portions([person_of(subject) for subject in subjects if self._key_of(subject) is None]):
            await self._make(people, replica_id)
        await self._shared.catch_up()

    async def _make(self, people: Sequence[bytes], replica_id: str) -> None:
        shared, keys = self._shared, {person: new_key() for person in people}
        if not shared.keyring.read_only:  # otherwise the journal refuses the write below
            await shared.keyring.add(list(keys.values()))
        ledger, secrets = shared.ledger, dict(keys.values())
        made = tuple([NewKey(key.id, person, ledger.notices_of(person)) for person, key in keys.items()])
        receivers = [each for each in ledger.receivers if each.replica_id != replica_id and ledger.is_newest(each)]
        sent = [shared.sent_to(receiver, secrets) for receiver in receivers]
        await shared.stream.write([KeysMade(replica_id, made), *sent, *shared.enrolment()], replica_id)
