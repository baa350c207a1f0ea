"""Cores whose effects a test executes step by step, on a journal in memory. Nothing here waits or is random."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random

from calliope.errors import CalliopeError
from calliope.stores.memory.log import MemoryLog
from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import EntryKind, Item, LogEntry, Versioned, log_entry
from crdts import VersionVector
from replication.core.effects import (
    Effects,
    Install,
    MergeStates,
    Persist,
    Read,
    Reading,
    ReadPiece,
    ReadStaged,
    Receive,
    Remember,
    Stage,
    StagePiece,
    Unstage,
    UseLog,
)
from replication.core.members.silence import as_bytes
from replication.core.messages import (
    Acknowledgement,
    Claim,
    Digest,
    Fence,
    Heard,
    Introduction,
    Message,
    Piece,
    Row,
    SnapshotChunk,
)
from replication.core.replica import ReplicaCore
from replication.core.settings import Settings

NOTHING = VersionVector()


def vector(**numbers: int) -> VersionVector:
    """Return a version with the first log of each replica: `vector(ben=2)` includes ben~1 up to 2."""
    return VersionVector({f"{replica_id}~1": number for replica_id, number in numbers.items()})


def change(size: int = 1) -> Versioned:
    return Versioned("key", "somebody", 1, {}, 0, None, (), {}, (Item("gcounter", 1, b"x" * size),))


def entry(log_id: str, number: int, kind: EntryKind = "operations", size: int = 1) -> LogEntry:
    return log_entry(log_id, number, kind, [change(size)])


def entries(log_id: str, first: int, last: int, size: int = 1) -> tuple[LogEntry, ...]:
    return tuple(entry(log_id, number, size=size) for number in range(first, last + 1))


def digest(
    peer: str,
    held: VersionVector = NOTHING,
    *,
    floor: VersionVector = NOTHING,
    introductions: Sequence[Introduction] = (),
    rosters: tuple[int, int] = (0, 0),
    claims: Sequence[Claim] = (),
    heard: Sequence[Heard] = (),
    fences: Sequence[Fence] = (),
    neighbours: Sequence[str] = (),
    beginning: int = 0,
    asks: bool = False,
    incarnation: int = 1,
) -> Digest:
    own = Row(peer, incarnation, f"{peer}~1", held, "")
    told = tuple(introductions), *rosters, tuple(claims), tuple(heard)
    return Digest(own, floor, *told, tuple(fences), tuple(neighbours), beginning, asks)


@dataclass(frozen=True)
class Told:
    """Return what a peer reports about another replica."""

    replica_id: str
    held: VersionVector = NOTHING
    incarnation: int = 1
    age: float = 0.0


class Replica:
    """A core and its journal. Everything that it does is kept until the test looks at it.

    Attributes:
        now: the time.
        waiting: what must still be stored, while `is_slow`.
        stored: what was stored.
        sent: the messages, with their receivers.
        refused: the rejected peers, with the reasons.
        announced: what local users who wait were told.
        states: the states of keys.
        parts: the stored parts of a snapshot.
        pieces: the stored pieces of a large state.
    """

    def __init__(self, replica_id: str = "anna", *, settings: Settings | None = None, **start: object) -> None:
        self.replica_id = replica_id
        self.now = 0.0
        self.log = MemoryLog()
        self.states: dict[str, StoredState] = {}
        self.parts: dict[int, SnapshotChunk] = {}
        self.pieces: dict[int, Piece] = {}
        self.facts: dict[str, bytes] = {}
        self.is_slow = False
        self.starts = 0
        self._settings = settings
        self.start(**start)

    def start(self, **start: object) -> None:
        """Start, or restart, with the contents of the journal."""
        self.starts += 1
        self.waiting: list[Persist] = []
        self.stored: list[Persist] = []
        self.sent: list[tuple[str, Message]] = []
        self.refused: list[tuple[str, str]] = []
        self.announced: list[object] = []
        state = self.log.state
        fresh = f"{self.replica_id}~{self.starts}"
        place = {"vector": state.vector, "floor": state.floor, "head": state.position, "facts": dict(self.facts)}
        told = {"random": Random(1), "now": self.now, "settings": self._settings}
        self.core = ReplicaCore(self.replica_id, fresh_log_id=fresh, **{"log_id": "", **place, **told, **start})
        self.do(self.core.start(self.now))

    # Actions ------------------------------------------------------------------------------------------------------

    def hear(self, peer: str, *messages: Message) -> Replica:
        """Receive messages."""
        for message in messages:
            self.do(self.core.receive(self.now, peer, message))
        return self

    def hear_of(self, peer: str, *others: Told, **more: object) -> Replica:
        """Receive a digest of a peer. If it introduces others, it uses our numbering of replicas."""
        introductions = [Introduction(told.replica_id, told.incarnation, "") for told in others]
        self.hear(peer, digest(peer, introductions=introductions, **more))
        claims = [Claim(told.held, self.bits(told.replica_id)) for told in others if told.held]
        heard = [Heard(told.age, self.bits(told.replica_id)) for told in others if told.incarnation]
        return self.hear(peer, digest(peer, rosters=self.rosters, claims=claims, heard=heard, **more))

    @property
    def rosters(self) -> tuple[int, int]:
        """The fingerprints of our roster, and of all incarnations in it."""
        members = self.core._parts.members
        return members.fingerprint, members.incarnations

    def acknowledgement(self, held: VersionVector) -> Acknowledgement:
        """Return the acknowledgement of entries in our log."""
        entries = [self.log._held(log_id, number) for log_id, number in sorted(held.items())]
        return Acknowledgement(held, b"".join(entry.checksum.to_bytes(4, "big") for entry in entries))

    def bits(self, *replica_ids: str) -> bytes:
        """Return the roster bits of the given replicas."""
        return as_bytes(self.core._parts.members.bits(replica_ids))

    def named(self, members: bytes) -> list[str]:
        """Return the replicas that the given roster bits stand for."""
        return self.core.named(self.rosters[0], int.from_bytes(members, "little"))

    def meet(self, peer: str, held: VersionVector = NOTHING, **more: object) -> Replica:
        """Connect with a peer that reports what it holds, and ignore the messages that were sent to greet it."""
        self.do(self.core.connected(self.now, peer))
        self.hear(peer, digest(peer, held, **more))
        self.take_sent()
        return self

    def write(self, count: int = 1, size: int = 1) -> Replica:
        for _ in range(count):
            self._write("operations", size)
        return self

    def write_event(self) -> Replica:
        """Write an event like a handle of a replicated stream, without the core."""
        self._write("events")
        return self

    def _write(self, kind: EntryKind, size: int = 1) -> None:
        log_id = self.log.state.log_id
        self._add([entry(log_id, self.log.state.vector[log_id] + 1, kind, size)])

    def wait(self, seconds: float) -> Replica:
        """Let time pass, round by round."""
        until = self.now + seconds
        while self.core.next_tick <= until:
            self.now = self.core.next_tick
            self.do(self.core.tick(self.now))
        self.now = until
        return self

    def compact(self, through: int) -> Replica:
        """Delete operations up to a log position, as if the states contained them."""
        self.log.forget_operations(through)
        self.core.compacted(self.log.state.floor)
        return self

    # Results ------------------------------------------------------------------------------------------------------

    def take_sent(self, kind: type | None = None) -> list[tuple[str, Message]]:
        """Return the sent messages, and forget them."""
        sent, self.sent = self.sent, []
        return [(peer, message) for peer, message in sent if kind is None or type(message) is kind]

    def messages(self, kind: type, peer: str | None = None) -> list:
        """Return the sent messages of one kind, and forget all sent messages."""
        return [message for receiver, message in self.take_sent(kind) if peer in (None, receiver)]

    @property
    def held(self) -> VersionVector:
        return self.core.vector

    # Effects ------------------------------------------------------------------------------------------------------

    def do(self, effects: Effects) -> None:
        self.waiting += effects.persist
        if not self.is_slow:
            self.store()
        self.sent += [(send.peer, send.message) for send in effects.send]
        for read in effects.read:
            self._read(read)
        self.refused += [(refusal.peer, refusal.reason) for refusal in effects.refuse]
        self.announced += effects.announce

    def store(self) -> None:
        """Store everything that waits for it."""
        while self.waiting:
            persist = self.waiting.pop(0)
            try:
                done = self._persist(persist)
            except CalliopeError:
                done = self.core.failed(self.now, persist)
            if done is not None:
                self.do(done)

    def store_until(self, kind: type) -> None:
        """Store what waits, up to the first item of a kind."""
        while self.waiting and not isinstance(self.waiting[0], kind):
            done = self._persist(self.waiting.pop(0))
            if done is not None:
                self.do(done)

    def stored_while(self, doing: Callable[[], None]) -> list[Persist]:
        """Return what is stored during a call."""
        self.stored.clear()
        doing()
        return list(self.stored)

    def fail(self) -> None:
        """Let the disk fail with everything that waits."""
        failed, self.waiting = self.waiting, []
        for persist in failed:
            self.do(self.core.failed(self.now, persist))

    def _persist(self, persist: Persist) -> Effects | None:
        self.stored.append(persist)
        if isinstance(persist, UseLog):
            self.log.state = self.log.state.using(persist.log_id)
        elif isinstance(persist, Receive):
            self._add(self.log.new_among(persist.entries, persist.snapshot or NOTHING))
            return self.core.stored(self.now, persist)
        elif isinstance(persist, Stage):
            self.parts[persist.number] = persist.chunk
            return self.core.staged(self.now, persist)
        elif isinstance(persist, StagePiece):
            self.pieces[persist.number] = persist.piece
        elif isinstance(persist, Unstage):
            self.parts.clear()
            self.pieces.clear()
        elif isinstance(persist, MergeStates):
            self.states.update({state.key: state for state in persist.states})
            return self.core.merged(self.now, persist)
        elif isinstance(persist, Install):
            self.log.install(persist.vector)
            return self.core.installed(self.now, persist)
        elif isinstance(persist, Remember):
            self._remember(persist)
            self.core.remembered(persist)
        return None

    def _remember(self, remember: Remember) -> None:
        if remember.fact is None:
            self.facts.pop(remember.name, None)
        else:
            self.facts[remember.name] = remember.fact

    def _add(self, added: Sequence[LogEntry]) -> None:
        head = self.log.state.position
        self.log.add(added)
        self.do(self.core.persisted(self.now, list(enumerate(added, head + 1))))

    def _read(self, read: Reading) -> None:
        if isinstance(read, Read):
            self.do(self.core.loaded(self.now, read, self.log.page(read.have, read.after, read.bytes_max)))
            return
        if isinstance(read, ReadStaged):
            self.do(self.core.part_loaded(self.now, self.parts.get(read.number)))
            return
        if isinstance(read, ReadPiece):
            self.do(self.core.piece_loaded(self.now, self.pieces.get(read.number)))
            return
        keys = sorted(key for key in self.states if key > read.after_key)[:2]
        states = [self.states[key] for key in keys]
        after_key, complete = (keys[-1], False) if keys else (read.after_key, True)
        held = self.log.state.vector
        self.do(self.core.states_loaded(self.now, read, states, after_key, held, complete=complete))


def connect(one: Replica, other: Replica) -> None:
    """Connect two replicas."""
    one.do(one.core.connected(one.now, other.replica_id))
    other.do(other.core.connected(other.now, one.replica_id))


def disconnect(one: Replica, other: Replica) -> None:
    """End the connection; messages on their way are lost."""
    for replica, peer in ((one, other), (other, one)):
        replica.sent = [(receiver, message) for receiver, message in replica.sent if receiver != peer.replica_id]
        replica.do(replica.core.disconnected(replica.now, peer.replica_id))


def converse(*replicas: Replica, steps: int = 10_000) -> None:
    """Deliver the sent messages in order until no replica sends anything more.

    Args:
        replicas: the replicas that exchange messages.
        steps: the maximum number of messages.
    """
    by_id = {replica.replica_id: replica for replica in replicas}
    while steps > 0:
        speaker = next((replica for replica in replicas if replica.sent), None)
        if speaker is None:
            return
        receiver, message = speaker.sent.pop(0)
        if receiver in by_id:
            by_id[receiver].hear(speaker.replica_id, message)
            steps -= 1
