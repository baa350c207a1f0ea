"""`Ledger`: which keys exist, which replicas want them, and which must be destroyed. It has no secrets and does no I/O.

Its memory grows with the number of people, not with the number of their events.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from sys import intern

from calliope.shared_keys.events import (
    NOWHERE,
    KeyEvent,
    KeysMade,
    KeysSent,
    KeysWanted,
    NewKey,
    NoticesDone,
    PeopleForgotten,
    ReplicaRemoved,
)


@dataclass(slots=True)
class LiveKey:
    """The replica that made a key, the notices that it knew, and the receivers that were sent the key."""

    maker: str
    notices: tuple[bytes, ...]
    receivers: tuple[bytes, ...] = ()


@dataclass(slots=True)
class Receiver:
    """A receiver, and the keys that its replica has asked for and that were not sent since."""

    id: bytes
    replica_id: str
    public_key: bytes
    asked: set[bytes] = field(default_factory=set)


class Ledger:
    """The fold of the events of `calliope:keys`, by the rules in `events.py`.

    Attributes:
        keys: the keys of people who are not forgotten.
        removed: the replicas that get no more keys.
        missing: live keys that are not known to be in the key store. The caller removes those that are.
        to_destroy: keys and receivers that must not exist. The caller removes those that it has destroyed.
        pending_notices: the notices that people are forgotten. The caller removes those that it has carried out.
        people_of: the people of those keys in `to_destroy` that were live here. The caller clears it with that set.
    """

    def __init__(self) -> None:
        self.keys: dict[bytes, LiveKey] = {}
        self.removed: set[str] = set()
        self.missing: set[bytes] = set()
        self.to_destroy: set[bytes] = set()
        self.pending_notices: list[PeopleForgotten] = []
        self.people_of: dict[bytes, bytes] = {}
        self._notices: set[bytes] = set()
        self._undone: dict[str, set[bytes]] = {}
        self._keys_of: dict[bytes, tuple[bytes, ...]] = {}
        self._notices_of: dict[bytes, tuple[bytes, ...]] = {}
        self._ended: set[bytes] = set()
        self._receivers: dict[bytes, Receiver] = {}
        self._replica_of: dict[bytes, str] = {}
        self._nowhere: set[bytes] = set()
        self._newest: dict[str, bytes] = {}
        self._unsent: dict[str, set[bytes]] = {}

    def apply(self, event: KeyEvent) -> None:
        """Include the next event."""
        match event:
            case KeysMade():
                for key in event.keys:
                    self._made(key, intern(event.replica_id))
            case KeysWanted():
                self._wanted(event)
            case KeysSent():
                self._sent(event)
            case PeopleForgotten():
                self.pending_notices.append(event)
                self._notices.add(event.id)
                for undone in self._undone.values():
                    undone.add(event.id)
                for person in event.people:
                    self._forgotten(person, event.id)
            case NoticesDone():
                self._undone_of(event.replica_id).difference_update(event.notices)
            case ReplicaRemoved(is_withdrawn=True):
                self.removed.discard(event.replica_id)
                if event.replica_id in self._newest:
                    self._unsent[event.replica_id] = self.keys.keys() - self.given_to((event.replica_id,))
            case ReplicaRemoved():
                self.removed.add(event.replica_id)
                self._unsent.pop(event.replica_id, None)

    def keys_of(self, person: bytes) -> tuple[bytes, ...]:
        """Return the live keys of a person. There are several if replicas made them concurrently."""
        return self._keys_of.get(person, ())

    def notices_of(self, person: bytes) -> tuple[bytes, ...]:
        """Return the ids of the notices about a person."""
        return self._notices_of.get(person, ())

    @property
    def undone(self) -> dict[str, set[bytes]]:
        """For each replica that has had a key store, removed ones too, the notices that it has not confirmed."""
        return self._undone

    @property
    def replicas(self) -> set[str]:
        """The replicas that have announced a receiver and were not removed."""
        return set(self._unsent)

    @property
    def receivers(self) -> list[Receiver]:
        """The receivers to which keys may be sent."""
        return [each for each in self._receivers.values() if each.replica_id not in self.removed]

    def is_newest(self, receiver: Receiver) -> bool:
        """Return whether new keys go to this receiver. A replica that lost its key store has older ones too."""
        return self._newest[receiver.replica_id] == receiver.id

    def given_to(self, replica_ids: Collection[str]) -> set[bytes]:
        """Return the live keys that these replicas have made, or were sent in an envelope that can be opened."""
        theirs = {each for each, replica_id in self._replica_of.items() if replica_id in replica_ids} - self._nowhere
        return {
            key_id
            for key_id, key in self.keys.items()
            if key.maker in replica_ids or not theirs.isdisjoint(key.receivers)
        }

    def owed_to(self, receiver: Receiver) -> set[bytes]:
        """Return the keys that must still be sent to a receiver."""
        unsent = self._unsent.get(receiver.replica_id, ()) if self.is_newest(receiver) else ()
        return receiver.asked.union(unsent)

    def _made(self, key: NewKey, maker: str) -> None:
        if key.id in self.keys or key.id in self._ended:
            return
        if not set(self.notices_of(key.person)) <= set(key.notices):
            self._end(key.id)
            return
        self.keys[key.id] = LiveKey(maker, key.notices)
        self._keys_of[key.person] = (*self.keys_of(key.person), key.id)
        self.missing.add(key.id)
        for replica_id, unsent in self._unsent.items():
            if replica_id != maker:
                unsent.add(key.id)

    def _undone_of(self, replica_id: str) -> set[bytes]:
        if replica_id not in self._undone:
            self._undone[replica_id] = set(self._notices)
        return self._undone[replica_id]

    def _wanted(self, event: KeysWanted) -> None:
        replica_id = self._replica_of[event.receiver] = intern(event.replica_id)
        self._undone_of(replica_id)
        if event.public_key == NOWHERE:
            self._nowhere.add(event.receiver)
        if event.receiver in self._ended:
            return
        if replica_id not in self._unsent and replica_id not in self.removed:  # the removal may be withdrawn later
            self._unsent[replica_id] = {key_id for key_id, key in self.keys.items() if key.maker != replica_id}
        receiver = self._receivers.setdefault(event.receiver, Receiver(event.receiver, replica_id, event.public_key))
        receiver.asked.update(self.keys.keys() & event.keys)
        self._newest[replica_id] = receiver.id

    def _sent(self, event: KeysSent) -> None:
        self._unsent.get(self._replica_of.get(event.receiver, ""), set()).difference_update(event.keys)
        if event.receiver in self._receivers:
            self._receivers[event.receiver].asked.difference_update(event.keys)
        for key_id in event.keys:
            if key_id in self.keys:
                self.keys[key_id].receivers += (event.receiver,)
            else:  # the sender did not know the notice yet
                self._end(event.receiver)

    def _forgotten(self, person: bytes, notice: bytes) -> None:
        self._notices_of[person] = (*self.notices_of(person), notice)
        for key_id in self._keys_of.pop(person, ()):
            if notice in self.keys[key_id].notices:
                self._keys_of[person] = (*self.keys_of(person), key_id)
                continue
            self.people_of[key_id] = person
            for each in (key_id, *self.keys.pop(key_id).receivers):
                self._end(each)
            for wanted in (self.missing, *self._unsent.values(), *[each.asked for each in self._receivers.values()]):
                wanted.discard(key_id)

    def _end(self, key_id: bytes) -> None:
        if key_id not in self._ended:
            self._ended.add(key_id)
            self.to_destroy.add(key_id)
            self._receivers.pop(key_id, None)
