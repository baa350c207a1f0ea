"""A member that sends any valid message at any time. Its fields are true, outdated, or false in a way that is noticed.

The replicas Anna and Ben are correct, and write. Mallory is connected to Anna. Whatever Mallory sends, Anna's core
raises no error, changes no entry, counts no replica for entries that it lacks, and blames only Mallory. After Mallory
has gone, Anna and Ben agree.

A member that knows the secret can also make false claims about third replicas that Anna cannot check. Anna believes
them, so these tests leave them out.
"""

from random import Random

import pytest

from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.identity.farewells import ROUNDS
from replication.core.messages import (
    Acknowledgement,
    Answer,
    Claim,
    Cursor,
    Digest,
    Entries,
    Fence,
    Heard,
    Heartbeat,
    Introduction,
    Message,
    Question,
    Row,
    SnapshotChunk,
    SnapshotRequest,
)
from replication.wire import decode, encode
from tests.unit.replication.core.replicas import Replica, connect, converse, disconnect, entry

STEPS = 80
ANNA, BEN, MALLORY = "anna~1", "ben~1", "mallory~1"


class Liar:
    """Creates Mallory's messages.

    Args:
        random: chooses the messages.
        anna: the replica that receives the messages.
        ben: the replica about which Mallory's claims are true, or false in a way that is noticed.

    Attributes:
        true_entries: the first content of each entry, by log and number.
    """

    def __init__(self, random: Random, anna: Replica, ben: Replica) -> None:
        self.random = random
        self.anna = anna
        self.ben = ben
        self.true_entries: dict[tuple[str, int], LogEntry] = {}

    def message(self) -> Message:
        kind = self.random.choice([Digest, Heartbeat, Acknowledgement, Entries, Entries, Question, Answer, Cursor, Row])
        match kind:
            case _ if kind is Digest:
                return self.digest()
            case _ if kind is Heartbeat:
                return Heartbeat(self.number(), self.roster(), self.roster(), self.heard())
            case _ if kind is Acknowledgement:
                return Acknowledgement(self.vector())
            case _ if kind is Entries:
                return Entries(
                    tuple(self.entry() for _ in range(self.random.randint(0, 3))), self.random.choice([0, 0, 1, 5])
                )
            case _ if kind is Question:
                return Question(self.name(), self.number(), self.vector())
            case _ if kind is Answer:
                number = self.random.choice([self.number(), *self.anna.core._parts.tally.open_questions])
                return Answer(self.random.choice(["anna", "ben"]), number, "mallory", self.vector())
            case _ if kind is Cursor:
                return SnapshotRequest(self.cursor(), self.random.choice([None, self.vector()]), self.vector())
            case _:
                return self.chunk()

    def digest(self) -> Digest:
        speaker = "ben" if self.random.random() < 0.05 else "mallory"
        met = tuple(self.introduction() for _ in range(self.random.randint(0, 2)))
        claims = tuple(self.claim() for _ in range(self.random.randint(0, 2)))
        fences = [Fence("carla", self.vector(1))] if self.random.random() < 0.05 else []
        own = self.row(speaker)
        floor = self.random.choice([VersionVector(), VersionVector(), own.vector.meet(self.vector()), self.vector()])
        neighbours = tuple({self.name() for _ in range(2)})
        said = own, floor, met, self.roster(), self.roster(), claims, self.heard(), tuple(fences), neighbours
        return Digest(*said, self.random.randint(0, 2), self.flips(), self.vector())

    def introduction(self) -> Introduction:
        return Introduction(self.name(), self.random.randint(0, 2), self.random.choice(["", "127.0.0.1:1"]))

    def claim(self) -> Claim:
        """Return a claim about the entries of others. About Ben it is true, or false in a way that can be noticed."""
        holder = self.random.choice(["anna", "carla", "ben"])
        vector = self.row(holder).vector
        members = self.random.choice([self.anna.bits(holder), b"", b"\xff" if holder == "ben" else b""])
        # A claim without members offers a stable version, so it is about Ben too.
        return Claim(vector if members else vector.meet(self.ben.held), members)

    def heard(self) -> tuple[Heard, ...]:
        return tuple(Heard(self.age(), self.random.randbytes(self.random.choice([0, 1, 2]))) for _ in range(3))

    def roster(self) -> int:
        return self.random.choice([*self.anna.rosters, self.number()])

    def row(self, replica_id: str) -> Row:
        log_id = self.random.choice([f"{replica_id}~1", ANNA, "mallory~2"])
        vector = self.vector(0.3)
        if replica_id == "ben" and vector[ANNA] <= self.anna.held[ANNA]:
            vector = vector.meet(self.ben.held)
        return Row(replica_id, self.random.randint(0, 2), log_id, vector, self.random.choice(["", "127.0.0.1:1"]))

    def vector(self, lies: float = 0.1) -> VersionVector:
        """Return a version that Mallory can have, or sometimes one with entries that Anna has not written yet."""
        held = {log_id: self.random.randint(0, number) for log_id, number in self.anna.held.items()}
        held[MALLORY] = self.random.randint(0, 9)
        if self.random.random() < lies:
            held[ANNA] = self.anna.held[ANNA] + self.random.choice([1, 2, 2**62])
        return VersionVector({log_id: number for log_id, number in held.items() if self.flips() and number})

    def entry(self) -> LogEntry:
        log_id = self.random.choice([MALLORY, MALLORY, MALLORY, BEN, ANNA])
        number = self.random.randint(1, self.anna.held[log_id] + 1 if log_id != BEN else max(1, self.anna.held[BEN]))
        if log_id == BEN and not self.anna.held[BEN]:
            log_id = MALLORY
        made = entry(log_id, number, self.random.choice(["events", "operations"]), size=self.random.choice([1, 1, 7]))
        if self.random.random() < 0.97:  # other content for a number is a fork, after which Anna ignores Mallory
            made = self.true_entries.setdefault((log_id, number), made)
        if self.random.random() < 0.1:
            return LogEntry(log_id, number, made.kind, made.checksum ^ 1, made.body)
        return made

    def chunk(self) -> SnapshotChunk:
        states = tuple(StoredState(f"key{n}", "gcounter", b"x") for n in range(self.random.randint(0, 2)))
        entries = tuple(self.entry() for _ in range(self.random.randint(0, 2)))
        following = self.random.choice([None, self.cursor()])
        return SnapshotChunk(self.cursor(), self.vector(), states, entries, following, self.vector())

    def cursor(self) -> Cursor:
        return Cursor(self.random.choice([None, "", "", "key", "key1"]), self.random.choice([0, 0, 1, self.number()]))

    def name(self) -> str:
        return self.random.choice(["anna", "ben", "mallory", "carla"])

    def number(self) -> int:
        return self.random.choice([0, 1, 2, 3, 2**63 - 1])

    def age(self) -> float:
        return self.random.choice([0.0, 1.0, 1e300])

    def flips(self) -> bool:
        return self.random.random() < 0.5


class Play:
    """The replicas Anna and Ben, which write, and Mallory, which sends any message to Anna."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.anna, self.ben = Replica("anna"), Replica("ben")
        self.liar = Liar(self.random, self.anna, self.ben)
        self.is_present = self.are_together = False
        self.asked = 0
        self.said: list[Message] = []
        self.steps = [
            *[self.lie] * 12,
            *[self.write] * 4,
            *[self.talk] * 3,
            *[self.pass_time] * 2,
            self.part,
            self.leave,
            self.ask,
        ]

    def run(self) -> None:
        self.join()
        for _ in range(STEPS):
            self.random.choice(self.steps)()
            self.check()
        self.heal()

    def write(self) -> None:
        writer = self.random.choice([self.anna, self.ben])
        self.random.choice([writer.write, writer.write_event])()
        written = writer.log.page(VersionVector(), 0, 2**40).entries[-1]
        self.liar.true_entries[written.log_id, written.number] = written

    def talk(self) -> None:
        converse(self.anna, self.ben)

    def pass_time(self) -> None:
        seconds = self.random.choice([0.1, 1.0, 30.0])
        for replica in (self.anna, self.ben):
            replica.wait(seconds)

    def ask(self) -> None:
        self.asked += 1
        self.anna.do(self.anna.core.ask(self.anna.now, self.asked, self.random.choice([2, 3, "all"])))

    def join(self) -> None:
        if not self.are_together:
            connect(self.anna, self.ben)
            self.are_together = True

    def part(self) -> None:
        if self.are_together:
            disconnect(self.anna, self.ben)
            self.are_together = False
        else:
            self.join()

    def leave(self) -> None:
        if self.is_present:
            self.anna.do(self.anna.core.disconnected(self.anna.now, "mallory"))
            self.is_present = False

    def lie(self) -> None:
        if not self.is_present:
            self.is_present = True
            self.anna.do(self.anna.core.connected(self.anna.now, "mallory"))
        message = self.liar.message()
        self.said.append(message)
        assert decode(encode(message)) == message, "it is legal on the wire"
        future = self.anna.held[ANNA] + 1
        self.anna.hear("mallory", message)
        is_false_acknowledgement = isinstance(message, Acknowledgement) and message.vector[ANNA] >= future
        if is_false_acknowledgement or (isinstance(message, Digest) and is_a_lie(message, future)):
            if "mallory" in self.anna.core.forks:  # it gets time to read the report of the fork
                for _ in range(ROUNDS):
                    self.anna.wait(30.0)
            assert self.anna.refused
        assert not self.anna.core.holders(ANNA, future), "nobody holds what is not written"

    def check(self) -> None:
        anna, ben = self.anna, self.ben
        assert {peer for peer, _ in anna.refused} <= {"mallory"}
        assert not ben.refused
        assert anna.core.forks.keys() <= {"mallory"}
        assert not ben.core.forks
        if anna.refused:
            anna.refused.clear()
            self.leave()
        assert anna.held[ANNA] == anna.log.state.vector[ANNA]
        assert anna.held[BEN] <= ben.held[BEN]
        for number in range(1, anna.held[ANNA] + 1):
            assert "ben" not in anna.core.holders(ANNA, number) or ben.held[ANNA] >= number
        assert anna.core.stable[ANNA] <= (ben.held[ANNA] if self.knows_ben() else anna.held[ANNA])

    def knows_ben(self) -> bool:
        return any(member.replica_id == "ben" for member in self.anna.core.members(self.anna.now))

    def heal(self) -> None:
        self.leave()
        self.join()
        for _ in range(20):
            converse(self.anna, self.ben)
            self.pass_time()
        converse(self.anna, self.ben)
        assert self.anna.held == self.ben.held
        assert not self.ben.refused
        in_states = self.anna.log.state.floor.merge(self.ben.log.state.floor)
        assert in_logs(self.anna, in_states) == in_logs(self.ben, in_states)
        assert all(one.is_whole for one in in_logs(self.anna, in_states))


def is_a_lie(digest: Digest, future: int) -> bool:
    claims = digest.own.vector.merge(digest.staged)[ANNA] >= future
    return claims or digest.own.replica_id != "mallory" or not digest.own.vector.descends(digest.floor)


def in_logs(replica: Replica, in_states: VersionVector) -> list[LogEntry]:
    """Return the entries in a replica's logs, without those that exist only in states, in a fixed order."""
    page = replica.log.page(VersionVector(), 0, 2**40)
    held = [one for one in page.entries if one.number > in_states[one.log_id]]
    assert len(held) == sum(number - in_states[log_id] for log_id, number in replica.held.items())
    return sorted(held, key=lambda one: (one.log_id, one.number))


def check_play(seed: int) -> None:
    play = Play(seed)
    try:
        play.run()
    except BaseException as error:
        error.add_note(f"seed {seed}, after {len(play.said)} messages, the last: {play.said[-3:]}")
        raise


def test_a_member_that_sends_false_messages_does_no_harm() -> None:
    for seed in range(25):
        check_play(seed)


@pytest.mark.soak(seconds=40)
@pytest.mark.release_check
def test_a_member_that_sends_false_messages_for_long_does_no_harm() -> None:
    for seed in range(1_000, 1_300):
        check_play(seed)
