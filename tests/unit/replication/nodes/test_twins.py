"""Two running nodes with one replica id are reported wherever they are. A restart or a restore never is."""

from collections import deque
from contextlib import AsyncExitStack
from itertools import pairwise

import pytest

from crdts import GCounter
from replication import Node
from replication.commands.status import _lines
from replication.engine.twins import REPORTED_SECONDS, Twins
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.replication.http_api.http_nodes import api_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


class Wires:
    """Carries sightings between runs, when a test says so."""

    def __init__(self) -> None:
        self.now = 0.0
        self.peers: dict[Twins, dict[str, Twins]] = {}
        self.names: dict[Twins, str] = {}
        self.in_flight = deque()

    def start(self, name: str) -> Twins:
        peers: dict[str, Twins] = {}
        run = Twins(name, peers, lambda send: self.in_flight.append((peers[send.peer], name, send)), lambda: self.now)
        self.peers[run], self.names[run] = peers, name
        return run

    def connect(self, a: Twins, b: Twins) -> None:
        for here, there in ((a, b), (b, a)):
            self.peers[here][self.names[there]] = there
            here.meet(self.names[there], there.run)

    def deliver(self, *, stopped: Twins | None = None) -> None:
        while self.in_flight:
            receiver, sender, send = self.in_flight.popleft()
            if receiver is not stopped:
                receiver.hear(sender, send.message)


def test_twins_in_a_ring_are_reported_everywhere_and_then_forgotten():
    wires = Wires()
    ring = [wires.start(name) for name in ("worker", "a", "b", "worker", "c", "d")]
    for a, b in pairwise([*ring, ring[0]]):
        wires.connect(a, b)
    ring[0].stored(["worker~2"], "worker~1")
    wires.deliver()
    assert [run.reported for run in ring] == [["worker"]] * 6
    wires.now += REPORTED_SECONDS
    assert ring[0].reported == []


def test_late_greetings_and_sightings_of_a_stopped_run_prove_nothing():
    wires = Wires()
    hub, old = wires.start("hub"), wires.start("worker")
    wires.connect(hub, old)
    old.stored(["worker~0"], "worker~1")  # still on its way when the run stops
    new = wires.start("worker")
    for run in (new, old, new, old, new):
        wires.connect(hub, run)
        new.stored(["worker~1"], "worker~2")
        wires.deliver(stopped=old)
    assert hub.reported == new.reported == []


def node_at(network: MemoryNetwork, address: str, *peers: str) -> Node:
    name = address.rstrip("12")
    return Node.open("memory://", replica_id=name, transport=network.transport(name, address=address), peers=peers)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("peers", "writes"),
    [
        ({"hub": [], "worker1": ["hub"], "worker2": ["hub"]}, False),
        ({"worker1": [], "worker2": [], "hub": ["worker1", "worker2"]}, False),
        ({"a": [], "b": ["a"], "c": ["b"], "worker1": ["a"], "worker2": ["c"]}, True),
    ],
)
async def test_nodes_report_twins_that_meet_only_through_others(peers, writes, caplog):
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        network.cut("worker1", "worker2")
        nodes = {at: await stack.enter_async_context(node_at(network, at, *dialled)) for at, dialled in peers.items()}
        if writes:
            await nodes["worker1"].replicator.update("jobs", GCounter, GCounter.increment)
        await until(lambda: all(node.duplicate_ids == ["worker"] for node in nodes.values()), seconds=30)
        async with api_of(nodes["worker1"]) as api:
            status = {**await api.get("/health"), **await api.get("/members"), "erasures": None, "keys": []}
    [line] = [line for line in _lines(status | {"more_keys": False}) if "two running nodes have this id" in line]
    assert line.startswith("member  worker  ")
    assert "two running nodes have the replica id 'worker'" in caplog.text


@pytest.mark.slow
async def test_a_node_that_returns_with_an_empty_journal_is_no_twin(caplog):
    async with MemoryNetwork() as network, node_at(network, "hub") as hub:
        for jobs in range(3):
            async with node_at(network, "worker", "hub") as worker:
                assert (await worker.replicator.get("jobs", GCounter, replicas=2, timeout=30)).value == jobs
                await worker.replicator.update("jobs", GCounter, GCounter.increment, replicas=2, timeout=30)
                assert worker.duplicate_ids == hub.duplicate_ids == []
    assert "two running nodes" not in caplog.text
