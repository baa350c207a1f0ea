"""Months of devices that mostly start offline. They are restored, upgraded and replaced, and tidy their keys."""

from collections import Counter
from random import Random

import pytest

from replication.core.settings import Settings
from replication.testing import Change, CrdtValues, Simulation, simulated_replica

HOUR = 3600.0
DAYS = 120
SERVERS = ("berlin", "lisbon")
KEYS = ("sessions", "products")

SLOW = Settings(
    gossip_interval_seconds=2 * HOUR,
    suspect_after_seconds=12 * HOUR,
    dead_after_seconds=36 * HOUR,
    resend_after_seconds=6 * HOUR,
    piece_bytes=64,
)
"""Few gossip rounds a day, because each of them takes real time."""


class Fleet:
    """Two servers and five devices, all with mark files. A device connects to one server on some evenings."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.devices = [f"device-{number}" for number in range(5)]
        self.backups: dict[str, int] = {}
        self.counts = Counter[str]()
        self.simulation = Simulation(
            seed,
            [SERVERS],
            settings=SLOW,
            commit_seconds=(0.0, 0.01),
            make_values=CrdtValues,
            trusts_stability=False,
            marks_sent=True,
        )
        for name in (*SERVERS, *self.devices):
            self.simulation.join(name)
        self.connect(self.devices, hours=5)

    def live(self, day: int) -> None:
        for name in self.devices * 4:
            self.start_offline(name)
        self.connect(self.random.sample(self.devices, 3), hours=5)
        self.tidy()
        self.maintain(day)
        self.simulation.run_for((day + 1) * 24 * HOUR - self.simulation.time.now)

    def start_offline(self, name: str) -> None:
        self.simulation.start(name)
        self.counts["offline starts"] += 1
        session, product = f"session-{self.counts['offline starts']}", self.random.choice(["milk", "tea"])
        visit = [Change("sessions", "log in", session), Change("sessions", "log out", session)]
        purchase = [Change("products", self.random.choice(["put in"] * 9 + ["take out"]), product)]
        for change in self.random.choice([visit, purchase, purchase]):
            self.simulation.write(name, change)
            self.simulation.run_for(1)
        self.simulation.crash(name)

    def connect(self, devices: list[str], hours: int) -> str:
        """Connect devices for some time; return how the running replicas then differ."""
        for name in devices:
            if not self.simulation.replicas[name].is_up:
                self.simulation.start(name)
            self.simulation.dial(name, self.random.choice(SERVERS))
        self.simulation.run_for(hours * HOUR)
        differences = self.simulation.differences()
        for name in devices:
            self.simulation.crash(name)
        self.simulation.run_for(10)
        return differences

    def tidy(self) -> None:
        server = self.simulation.replicas[self.random.choice(SERVERS)]
        server.compact()
        if server.running.stable:
            for key in KEYS:
                self.simulation.write(server.replica_id, Change(key, "tidy", None))
            self.simulation.run_for(10)

    def maintain(self, day: int) -> None:
        simulation, name = self.simulation, self.random.choice(self.devices)
        if day % 16 == 0:
            server = self.random.choice(SERVERS)
            simulation.crash(server)
            simulation.start(server)
        if day % 35 == 34:
            simulation.remove(self.random.choice(SERVERS), name)
            self.devices[self.devices.index(name)] = newcomer = f"device-{day}"
            simulation.join(newcomer)
            simulation.crash(newcomer)  # it writes before its first contact
        elif day % 10 == 9 and name in self.backups:
            simulation.restore(name, self.backups.pop(name))
            self.counts["restores"] += 1
        elif name not in self.backups:
            self.backups[name] = simulation.replicas[name].disk.mark()


def check_months(seed: int) -> None:
    fleet = Fleet(seed)
    for day in range(DAYS):
        fleet.live(day)
    fleet.connect(fleet.devices, hours=48)
    fleet.tidy()
    assert not fleet.connect(fleet.devices, hours=48)
    assert not fleet.simulation.losses()
    assert fleet.counts["offline starts"] == 2400
    assert fleet.counts["restores"] >= 5
    disk = fleet.simulation.replicas["berlin"].disk
    assert len(disk.vector) <= len(fleet.simulation.replicas) + fleet.counts["restores"]
    assert sum(disk.floor.values()) > 0.9 * sum(disk.vector.values())
    assert max(len(state.body) for state in disk.values.page("").states) < 1024


@pytest.fixture(autouse=True)
def mark_files(monkeypatch):
    monkeypatch.setattr(simulated_replica, "MARKS_LOST", 0.0)


@pytest.mark.soak
def test_after_months_all_replicas_are_equal_their_states_are_small_and_only_restores_have_added_logs():
    check_months(0)
