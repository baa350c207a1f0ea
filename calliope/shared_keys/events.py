"""The events of the replicated stream `calliope:keys`. Every replica passes them on, also one that cannot read them.

A replica with a key store has a *receiver*: an X25519 key pair whose private key is only in that store. Keys of
people enter the stream only in *envelopes*, each encrypted for one receiver.

1. A writer records a new key, and its envelopes for all known receivers, before the first event that needs it.
2. Any replica that has a key sends it to replicas that joined later, or that ask for it.
3. A key must be destroyed if its person was forgotten by a notice that the key's maker did not know.
4. A receiver must be destroyed if such a key was sent to it. So no envelope of that key can be opened any more, in no
   journal, backup or recording. Its replica announces a new receiver.
5. A replica confirms a notice when its keys and views no longer have these people.

Rules 3 and 4 depend only on which events exist, not on their order. So all replicas destroy the same keys.
"""

from hashlib import sha256
from secrets import token_bytes
from typing import Annotated, Any

from msgspec import Meta, Struct

from calliope.event import event
from calliope.personal.key_store import KEY_ID_BYTES, SECRET_BYTES, Key

Id = Annotated[bytes, Meta(min_length=KEY_ID_BYTES, max_length=KEY_ID_BYTES)]

NOWHERE = sha256(b"calliope nowhere 1").digest()
"""A public key whose private key is unknown. A replica that leaves asks with it, to learn who else has its keys."""


class NewKey(Struct, frozen=True, array_like=True):
    """The id of a key, the hash of its person, and the notices about this person that its maker knew."""

    id: Id
    person: Id
    notices: tuple[Id, ...]


class KeysMade(Struct, frozen=True, tag="made"):
    """A replica made keys."""

    replica_id: str
    keys: tuple[NewKey, ...]


class KeysWanted(Struct, frozen=True, tag="wanted"):
    """A replica announces its receiver. It wants all keys that were never sent to it, and `keys` once more."""

    replica_id: str
    receiver: Id
    public_key: bytes
    keys: tuple[Id, ...] = ()


class KeysSent(Struct, frozen=True, tag="sent"):
    """The secrets of keys, in an envelope for one receiver."""

    receiver: Id
    keys: tuple[Id, ...]
    envelope: bytes


class PeopleForgotten(Struct, frozen=True, tag="forgotten"):
    """A *notice*: these people, named by their hashes, are forgotten. Its id is random.

    `subjects` has the id of each person in a box of that person's key. So a replica can tell its views who is meant,
    and after the keys are destroyed the notice names no person.
    """

    id: Id
    people: tuple[Id, ...]
    subjects: tuple[bytes, ...] = ()


class NoticesDone(Struct, frozen=True, tag="done"):
    """A replica has carried out notices, in its key store and in all of its views.

    Without notices, it only says that the replica has a key store, and so must confirm notices.
    """

    replica_id: str
    notices: tuple[Id, ...]


class ReplicaRemoved(Struct, frozen=True, tag="replica_removed", omit_defaults=True):
    """A replica was removed from the cluster, and gets no more keys; or that removal was withdrawn."""

    replica_id: str
    is_withdrawn: bool = False


KeyEvent = KeysMade | KeysWanted | KeysSent | PeopleForgotten | NoticesDone | ReplicaRemoved


@event("calliope.keys")
class StoredKeyEvent(Struct, frozen=True):
    """A `KeyEvent` as plain data. Its bytes are text in base64, so that a journal can be exported as JSON."""

    content: dict[str, Any]


def person_of(subject: str) -> bytes:
    """Return the hash that names a subject in the stream."""
    return sha256(b"calliope person 1\0" + subject.encode()).digest()[:KEY_ID_BYTES]


def key_of(secret: bytes) -> Key:
    """Return the key with this secret. Its id is a hash of the secret, so no envelope can bring a wrong secret."""
    return Key(sha256(b"calliope key 1\0" + secret).digest()[:KEY_ID_BYTES], secret)


def new_key() -> Key:
    """Return a random key, for a person or a receiver."""
    return key_of(token_bytes(SECRET_BYTES))
