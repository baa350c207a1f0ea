"""`Quorums` keeps indexes, so that it visits few inquiries. It must decide as a naive version without them does.

etcd-raft tests its quorums in the same way (`quorum/quick_test.go`). The naive version uses none of the product's code:
a vector is a tuple of counters, and each decision is computed anew.
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

import pytest

from crdts import VersionVector
from replication.core.quorums.quorum import Inquiry, Quorums

LOGS = ("anna~1", "ben~1", "carla~1")
ASKER, *PEERS = "anna", "ben", "carla", "dora", "emil", "fred"

Counters = tuple[int, ...]


@dataclass
class Read:
    """A read at a quorum, with all its answers in the order of their arrival. The first `counted` are no spares."""

    replicas: int | str
    target: Counters
    answers: list[tuple[str, Counters]]
    counted: int


def is_quorum(replicas: int | str, present: set[str], members: int, uncounted: set[str]) -> bool:
    if replicas == "majority":
        return len(present) == members or 2 * len(present - uncounted) > members
    return len(present) >= (members if replicas == "all" else replicas)


def naive_state(read: Read, held: Counters, members: int, uncounted: set[str]) -> str:
    """Take the fewest answers that make a quorum. The read is done if we hold every entry that they name."""
    for count in range(read.counted, len(read.answers) + 1):
        answers = dict(read.answers[:count])
        if is_quorum(read.replicas, {ASKER, *answers}, members, uncounted):
            needed = map(max, zip(read.target, *answers.values(), strict=True))
            return "done" if all(ours >= theirs for ours, theirs in zip(held, needed, strict=True)) else "fetching"
    return "short"


def random_counters(random: Random) -> Counters:
    return tuple(random.choice([0, 0, 1, 2, 3]) for _ in LOGS)


def random_read(random: Random, peers: list[str]) -> Read:
    answers = [(peer, random_counters(random)) for peer in random.sample(peers, random.randint(0, len(peers)))]
    replicas = random.choice(["majority", "majority", "all", random.randint(1, len(peers) + 2)])
    return Read(replicas, random_counters(random), answers, random.randint(0, len(answers)))


def vector_of(counters: Counters) -> VersionVector:
    return VersionVector(dict(zip(LOGS, counters, strict=True)))


def inquiry_of(token: int, read: Read) -> Inquiry:
    answers = [(peer, vector_of(counters)) for peer, counters in read.answers]
    counted, spare = dict(answers[: read.counted]), dict(answers[read.counted :])
    return Inquiry(token, read.replicas, vector_of(read.target), counted, spare=spare)


def compare(seed: int) -> list[str]:
    """Check some reads again and again while entries arrive, and return the states that they had."""
    random, quorums, met = Random(seed), Quorums(), []
    peers = PEERS[: random.randint(0, len(PEERS))]
    members, uncounted = len(peers) + 1, {each for each in (ASKER, *peers) if random.random() < 0.2}
    reads = {token: random_read(random, peers) for token in range(4)}
    for token, read in reads.items():
        quorums.ask(token, inquiry_of(token, read))

    held = (0,) * len(LOGS)
    for _ in range(4):
        held = tuple(map(max, held, random_counters(random)))
        states = {token: naive_state(read, held, members, uncounted) for token, read in reads.items()}
        done = quorums.answered(quorums.inquiries, vector_of(held), lambda one: one.is_short(members, ASKER, uncounted))

        found = {inquiry.token: "fetching" if inquiry in quorums.fetching else "short" for inquiry in quorums.inquiries}
        assert found | {inquiry.token: "done" for inquiry in done} == states, f"seed {seed}"
        reads = {token: read for token, read in reads.items() if states[token] != "done"}
        assert quorums.open_questions == list(reads), f"seed {seed}"
        assert not any(inquiry in quorums.fetching or quorums.inquiry(inquiry.token) for inquiry in done), (
            f"seed {seed}"
        )
        met += states.values()
    return met


@pytest.mark.slow
def test_reads_end_exactly_when_a_naive_version_ends_them():
    met = Counter(state for seed in range(1500) for state in compare(seed))
    assert min(met[state] for state in ("short", "fetching", "done")) > 1000, "the inputs must reach each state often"
