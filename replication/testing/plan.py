"""Chooses from a seed how many replicas there are, how fast everything is, and how often things go wrong."""

from dataclasses import dataclass, replace
from random import Random

from replication.core.settings import Settings
from replication.testing.network import NetworkFaults

NAMES = ["anna", "ben", "carla", "dora", "emil", "frida", "gustav", "hanna", "ida"]


@dataclass(frozen=True, slots=True)
class Plan:
    """What was chosen for a seed.

    Attributes:
        names: the replicas.
        late: the number of replicas that join during the run.
        shape: the topology.
        settings: the settings of the cores.
        faults: what goes wrong with messages.
        seconds: how long things go wrong.
        skew: how much clocks may be too fast or too slow, as a fraction.
        commit_seconds: the shortest and the longest duration of a commit.
        pause_seconds: the average time until the next thing happens.
        weights: how often each kind of thing happens, compared with the others.
        is_cautious: whether new replicas, and those whose disk was restored, write only after all others know them.
            Then stability is promised, checked, and used to delete operations.
        has_crdts: whether values are real CRDTs.
        marks_sent: whether replicas usually find their marks when they start.
        collects_eagerly: whether replicas compact their logs and tidy their keys at every opportunity.
        checksum_ring: a small ring of checksums; see `ReplicaCore`. Then only stopped replicas are copied.
        event_bytes: the sizes of events.
    """

    names: list[str]
    late: int
    shape: str
    settings: Settings
    faults: NetworkFaults
    seconds: float
    skew: float
    commit_seconds: tuple[float, float]
    pause_seconds: float
    weights: dict[str, float]
    is_cautious: bool
    has_crdts: bool
    marks_sent: bool = False
    collects_eagerly: bool = False
    checksum_ring: tuple[int, int] | None = None
    event_bytes: tuple[int, ...] = (1, 100, 1500)


def draw(seed: int) -> Plan:
    """Return the plan of a seed."""
    random = Random(f"plan {seed}")
    ordered = random.random() < 0.5
    interval = random.choice([0.5, 1.0, 2.0])
    names = NAMES[: random.choice([3, 3, 4, 4, 5, 5, 6, 7, 8, 9])]
    is_cautious = random.random() < 0.6
    settings = Settings(
        gossip_interval_seconds=interval,
        fanout=random.choice([1, 2, 3]),
        suspect_after_seconds=interval * 6,
        dead_after_seconds=interval * 15,
        resend_after_seconds=interval * random.choice([3, 6]),
        batch_bytes=random.choice([200, 1000, 128 * 1024]),
        window_bytes=random.choice([600, 5000, 1024 * 1024]),
        incoming_bytes=random.choice([1000, 8 * 1024 * 1024]),
        introductions_max=random.choice([2, 64]),
        ordered=ordered,
    )
    settings = replace(settings, claims_max=settings.introductions_max)
    rate = 0.0 if ordered and random.random() < 0.5 else random.random()
    faults = NetworkFaults(
        delay_seconds=(0.001, random.choice([0.01, 0.1, 0.4])),
        loss=rate * (0.02 if ordered else 0.3),
        duplication=rate * 0.2,
        ordered=ordered,
        through_bytes=random.random() < 0.1,
    )
    trouble = ["cut", "one way", "part", "heal", "crash", "start", "mark", "restore", "fill", "empty", "slow", "break"]
    weights = {name: random.choice([0.0, 0.5, 1.0, 2.0]) for name in trouble}
    weights |= {"heal": 2.0, "start": 3.0, "empty": 3.0, "join": 1.0, "remove": random.choice([0.0, 0.0, 0.5])}
    weights |= {"write": random.choice([5.0, 15.0, 30.0]), "events": random.choice([0.0, 3.0, 8.0])}
    weights |= {"wait": 3.0, "ask": 2.0, "compact": random.choice([0.0, 4.0]) if is_cautious else 0.0}
    return Plan(
        names=names,
        late=random.choice([0, 0, 1, 2]),
        shape=random.choice(["mesh", "ring", "line", "star"]),
        settings=settings,
        faults=faults,
        seconds=interval * random.choice([10, 20, 40]),
        skew=random.choice([0.0, 0.01, 0.2]),
        commit_seconds=(0.0, random.choice([0.0, 0.01, 0.1])),
        pause_seconds=interval * random.choice([0.1, 0.3]),
        weights=weights,
        is_cautious=is_cautious,
        has_crdts=random.random() < 0.25,
    )


def draw_newcomers(seed: int) -> Plan:
    """Return a plan in which replicas often need snapshots, and the replicas that send them fail in between.

    Log entries are deleted early, disks are restored from backups, and replicas join late and are removed. Messages are
    small, so that a snapshot needs many of them. Things that are rare with `draw` happen in every run. Replicas do not
    wait until the others know them before they write, so stability is not promised.
    """
    plan, random = draw(seed), Random(f"newcomers {seed}")
    weights = plan.weights | {"write": 15.0, "events": random.choice([0.0, 4.0]), "compact": 8.0}
    weights |= {"join": 2.0, "mark": 2.0, "restore": random.choice([1.0, 2.0]), "remove": random.choice([0.0, 0.7])}
    weights |= {"crash": random.choice([0.5, 1.5]), "cut": random.choice([0.0, 1.0]), "fill": random.choice([0.0, 0.5])}
    interval = plan.settings.gossip_interval_seconds
    names = NAMES[: random.choice([4, 5, 6, 7])]
    return replace(
        plan,
        names=names,
        late=random.choice([0, 1, 2]),
        settings=replace(plan.settings, batch_bytes=random.choice([1, 200, 1000]), window_bytes=1024 * 1024),
        faults=replace(plan.faults, delay_seconds=(0.001, interval * random.choice([0.02, 0.1]))),
        seconds=interval * random.choice([20, 40]),
        weights=weights,
        is_cautious=False,
    )


def draw_tidying(seed: int) -> Plan:
    """Return a plan in which replicas delete keys and forget removed data, whatever else happens to them.

    Replicas do not wait until the others know them before they write: new ones bring older writes, and disks are
    restored from backups, so old operations arrive late. With every third seed, garbage is collected at every
    opportunity.
    """
    plan = (draw, draw_newcomers, draw_restarts, draw_clones)[seed % 4](seed)
    weights = plan.weights | {"write": 25.0, "tidy": 12.0, "delete": 3.0}
    return replace(plan, weights=weights, is_cautious=False, has_crdts=True, collects_eagerly=seed % 3 == 0)


def draw_large_states(seed: int) -> Plan:
    """Return a plan like that of `draw_newcomers`, in which most chunks of states are sent in pieces."""
    plan = draw_newcomers(seed)
    return replace(plan, settings=replace(plan.settings, piece_bytes=(16, 40)[seed % 2]))


def draw_slow_links(seed: int) -> Plan:
    """Return a plan with narrow links and long round trips, which break while entries and snapshots are on their way.

    The settings are the defaults, apart from small pieces. The links stay slow after everything else is repaired.
    """
    plan, random = (draw, draw_newcomers, draw_restarts)[seed % 3](seed), Random(f"slow links {seed}")
    delay = random.choice([0.01, 0.3, 1.0, 2.5])
    faults = NetworkFaults((delay / 2, delay), bytes_per_second=random.choice([1_200, 2_500, 12_000]))
    return replace(
        plan,
        names=NAMES[: random.choice([3, 4])],
        late=min(plan.late, 1),
        settings=Settings(piece_bytes=random.choice([100, 256 * 1024])),
        faults=faults,
        seconds=random.choice([40, 80]),
        pause_seconds=0.5,
        weights=plan.weights | {"events": 10.0, "break": 2.0},
        event_bytes=(100, 1500, 4000, 20_000),
    )


def draw_regions(seed: int) -> Plan:
    """Return a plan with a busy mesh of distant replicas, in which single links stall, lag or are thin for a while.

    Replicas then wait for pasts that were only named, and must ask other peers for them. Snapshots are pipelined.
    """
    plan = (draw, draw_newcomers, draw_restarts, draw_forks)[seed % 4](seed)
    random = Random(f"regions {seed}")
    links = {"stall": random.choice([1.0, 3.0]), "delay": random.choice([0.0, 2.0]), "thin": random.choice([0.0, 2.0])}
    return replace(
        plan,
        shape="mesh",
        settings=Settings(batch_bytes=random.choice([200, 128 * 1024]), piece_bytes=random.choice([100, 256 * 1024])),
        faults=NetworkFaults((0.07, 0.08), through_bytes=plan.faults.through_bytes),
        seconds=random.choice([10, 20]),
        pause_seconds=0.05,
        weights=plan.weights | links | {"write": 60.0},
    )


def draw_restarts(seed: int) -> Plan:
    """Return a plan in which replicas often restart, frequently without a connection, and continue their logs.

    Disks are also restored from backups, so that some replicas must not continue their logs.
    """
    plan, random = draw(seed), Random(f"restarts {seed}")
    weights = plan.weights | {"write": 15.0, "crash": 6.0, "start": 12.0, "cut": random.choice([0.0, 4.0])}
    weights |= {"mark": 3.0, "restore": random.choice([0.0, 1.0, 3.0]), "remove": 0.0}
    return replace(plan, weights=weights, marks_sent=True)


def draw_clones(seed: int) -> Plan:
    """Return a plan in which any backup is restored, replicas move between machines, and clones join under new ids.

    No mark is copied or rolled back, so no number may be used twice. Logs are compacted whatever is stable.
    """
    plan, random = draw_restarts(seed), Random(f"clones {seed}")
    weights = plan.weights | {"crash": 2.0, "restore": 2.0, "clone": 1.5, "switch": 3.0, "join as clone": 1.0}
    weights |= {"compact all": random.choice([0.0, 1.0, 4.0]), "remove": random.choice([0.0, 0.0, 0.5])}
    names = NAMES[: random.choice([3, 4, 5])]
    return replace(plan, names=names, late=random.choice([0, 1]), weights=weights, is_cautious=False)


def draw_forks(seed: int) -> Plan:
    """Return a plan like that of `draw_clones`, in which marks are copied and rolled back too, so that logs fork."""
    plan, random = draw_clones(seed), Random(f"forks {seed}")
    mistakes = {"roll back": random.choice([0.0, 1.0, 3.0]), "clone with mark": 2.0, "clone": 0.0, "restore": 0.3}
    mistakes |= {"switch": random.choice([0.5, 2.0]), "crash": 0.5, "write": 30.0}
    mistakes |= {"resume": random.choice([0.0, 0.0, 2.0])}
    return replace(plan, weights=plan.weights | mistakes)


def draw_old_images(seed: int) -> Plan:
    """Return a plan like that of `draw_forks`, in which a disk image is soon older than the ring of checksums."""
    plan, random = draw_forks(seed), Random(f"old images {seed}")
    mistakes = {"resume": 0.0, "mark": 1.0, "clone with mark": 0.7, "roll back": 1.0, "switch": 1.0}
    weights = plan.weights | mistakes | {"compact all": 8.0, "events": random.choice([0.0, 0.0, 3.0]), "write": 40.0}
    return replace(plan, weights=weights, seconds=2 * plan.seconds, checksum_ring=random.choice([(2, 2), (4, 3)]))
