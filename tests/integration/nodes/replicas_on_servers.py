"""Tests for replicas whose journals are on servers, for every kind of server."""

import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random
from typing import Any, Protocol

import anyio
import pytest

from calliope import Journal, JournalBusyError, ReadOnlyJournalError, ReplicaIdInUseError
from calliope.stores.replica_store import ReplicaStore
from crdts import GCounter, ORSet, VersionVector
from replication import Node
from tests.helpers.marks import reboot
from tests.helpers.waiting import until
from tests.integration.nodes.journal_clerks import STREAM, clerks
from tests.integration.nodes.node_processes import ReplicaProcess, converged, replica_processes

PATIENCE_SECONDS = 300.0
"""How long anything may take before it counts as stuck."""


@dataclass(frozen=True)
class Written:
    """An event of these tests."""

    name: str


class KilledServer(Protocol):
    """A server that the test kills and restarts."""

    def kill(self) -> None: ...

    def start(self) -> None: ...


def replica_store_of(holder: Journal | Node) -> ReplicaStore:
    store = holder.store if isinstance(holder, Journal) else holder.journal.store
    assert isinstance(store, ReplicaStore)
    return store


async def names(holder: Journal | Node, stream_id: str = "s") -> list[str]:
    """Return the events of a replicated stream."""
    journal = holder if isinstance(holder, Journal) else holder.journal
    stream = journal.replicated_event_stream(stream_id, Written, replica_id="reader")
    return [event.name for event in await stream.query().run_collect()]


async def same(holders: Sequence[Node | Journal]) -> None:
    """Wait until every replica holds and knows everything that any of them holds."""
    with anyio.fail_after(PATIENCE_SECONDS):
        while True:
            vectors = [replica_store_of(holder).vector for holder in holders]
            if all(vector == vectors[0] for vector in vectors):
                return
            await anyio.sleep(0.02)


async def check_replicas_of_two_urls_and_a_file(url: str, tmp_path: Path) -> None:
    """Two replicas on a server and one in a file become equal after all have written."""
    async with AsyncExitStack() as stack:
        nodes: list[Node] = []
        for replica_id, place in (("berlin", url), ("lisbon", f"{url}x"), ("oslo", str(tmp_path / "oslo.db"))):
            peers = [node.address for node in nodes]
            node = Node.open(place, replica_id=replica_id, listen="127.0.0.1:0", peers=peers)
            nodes.append(await stack.enter_async_context(node))
        for node in nodes:
            stream = node.journal.replicated_event_stream("s", Written, replica_id=node.replica_id, follows="observed")
            for number in range(5):
                await stream.persist(Written(f"{node.replica_id} {number}"))
                await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
            added = node.replica_id
            await node.replicator.update(
                "cart", ORSet, lambda cart, added=added: cart.add(added), replicas=3, timeout=PATIENCE_SECONDS
            )
        await same(nodes)
        held = [sorted(await names(node)) for node in nodes]
        assert held[0] == held[1] == held[2]
        assert len(held[0]) == 15
        for node in nodes:
            visits = await node.replicator.get("visits", GCounter, replicas=3, timeout=PATIENCE_SECONDS)
            assert visits.value == 15
            assert (await node.replicator.get("cart", ORSet)).value == {"berlin", "lisbon", "oslo"}
            await node.replicator.checkpoint()
        await same(nodes)


async def check_two_writers_with_one_replica_id(url: str) -> None:
    """Check that a writer gets an error after another one has used its replica id, unless it reads or follows."""
    async with Journal.open(url) as one, Journal.open(url) as two:
        streams = [
            each.replicated_event_stream("s", Written, replica_id="berlin", follows="observed") for each in (one, two)
        ]
        await streams[0].persist(Written("first"))
        await streams[1].persist(Written("second"))
        with pytest.raises(ReplicaIdInUseError):
            await streams[0].persist(Written("third"))
        assert await names(one) == ["first", "second"]
        await streams[0].query().run_drain()
        await streams[0].persist(Written("third"))
        follower = two.replicated_event_stream("s", Written, replica_id="berlin", follows="journal")
        await follower.persist(Written("fourth"))
        await one.replicated_event_stream("s", Written, replica_id="berlin", follows="observed").persist(
            Written("fifth")
        )
        assert (await follower.persist(Written("sixth"))).version == {"berlin": 6}


async def check_one_node_at_a_time(url: str) -> None:
    """Check that a second node on a journal is rejected until the first has ended."""
    async with Node.open(url, replica_id="berlin") as node:
        with pytest.raises(JournalBusyError, match=f"another node runs on {url.partition(':')[0]}://"):
            async with Node.open(url, replica_id="berlin"):
                raise AssertionError("two nodes run on one journal")
        await node.replicator.update("visits", GCounter, lambda counter: counter.increment())
    async with Node.open(url, replica_id="berlin") as node:
        assert (await node.replicator.get("visits", GCounter)).value == 1


async def check_several_open_journals(url: str, tmp_path: Path) -> None:
    """The entries of a node and two other users of its journal have correct numbers, and reach the other replica."""
    async with AsyncExitStack() as stack:
        berlin = Node.open(url, replica_id="berlin", listen="127.0.0.1:0")
        await stack.enter_async_context(berlin)
        oslo = Node.open(tmp_path / "oslo.db", replica_id="oslo", peers=[berlin.address])
        await stack.enter_async_context(oslo)
        journals = [await stack.enter_async_context(Journal.open(url)) for _ in range(2)]

        async def write(journal: Journal, replica_id: str) -> None:
            stream = journal.replicated_event_stream("s", Written, replica_id=replica_id, follows="observed")
            for number in range(20):
                await stream.persist(Written(f"{replica_id} {number}"))

        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as writing:
                for number, journal in enumerate([*journals, berlin.journal]):
                    writing.start_soon(write, journal, f"clerk-{number}")
                for _ in range(20):
                    await berlin.replicator.update("visits", GCounter, lambda counter: counter.increment())
            await oslo.replicator.wait_until("visits", lambda counter: counter.value == 20)
        await same([*journals, berlin, oslo])
        held = await names(oslo)
        assert len(held) == len(set(held)) == 60
        assert sorted(held) == sorted(await names(berlin))
        for number in range(3):
            of_one = [name for name in held if name.startswith(f"clerk-{number} ")]
            assert of_one == [f"clerk-{number} {each}" for each in range(20)]
        assert {replica_store_of(journal).log_id for journal in journals} == {replica_store_of(berlin).log_id}
        log = await replica_store_of(journals[0]).read_log(have=VersionVector(), after=0, bytes_max=10**7)
        written = [entry.number for entry in log.entries if entry.log_id == replica_store_of(berlin).log_id]
        assert written == list(range(1, len(written) + 1))


def heard(pipe: Connection) -> str:
    """Return the next event for which a clerk received an acknowledgement."""
    assert pipe.poll(PATIENCE_SECONDS), "nothing was acknowledged for long"
    return str(pipe.recv())


def heard_from_now_on(pipes: Sequence[Connection], count: int) -> list[str]:
    """Wait until each clerk has received `count` further acknowledgements; return these events and the earlier ones."""
    events = []
    for pipe in pipes:
        while pipe.poll():
            events.append(heard(pipe))
    return events + [heard(pipe) for pipe in pipes for _ in range(count)]


def written_while_killed(
    server: KilledServer, url: str, tmp_path: Path, *, events_min: int
) -> tuple[set[str], dict[str, Any], list[ReplicaProcess]]:
    """Let a node and three processes write while the server and the node are killed in turn.

    Each process writes at least `events_min` events before each of the four kills, and after the last one.

    Returns:
        The acknowledged events of the processes, the final contents of all replicas, and the replicas.
    """
    random, acknowledged = Random(3), set[str]()
    with replica_processes(tmp_path, "berlin", "lisbon", berlin=url) as replicas:
        berlin, lisbon = replicas
        for replica in replicas:
            assert replica.told("write", 0.02) is None
        with clerks(url, ("anna", "ben", "cleo")) as pipes:
            for kill in range(4):
                acknowledged.update(heard_from_now_on(pipes, events_min))
                berlin.until_acknowledged(1)
                time.sleep(random.uniform(0, 0.3))  # so that the kill does not always follow an acknowledgement
                if kill % 2:
                    berlin.kill()
                    berlin.start([lisbon])
                    assert berlin.told("write", 0.02) is None
                else:
                    server.kill()
                    server.start()
            acknowledged.update(heard_from_now_on(pipes, events_min))
            for pipe in pipes:
                pipe.send("end")
            for pipe in pipes:
                with suppress(EOFError):
                    while pipe.poll(PATIENCE_SECONDS):
                        acknowledged.add(pipe.recv())
        held = converged(replicas)
        assert [replica.end() for replica in replicas] == [0, 0]
    return acknowledged, held, replicas


async def check_one_log_with_a_mark_file(url: str, tmp_path: Path) -> None:
    """A node keeps its log over restarts. A node on another host, with another mark file, begins its own."""
    logs = []
    for host in ("one", "one", "other", "other"):
        async with Node.open(url, replica_id="berlin", listen="127.0.0.1:0", mark_file=tmp_path / host) as node:
            logs.append((await node.replicator.update("starts", GCounter, GCounter.increment)).log_id)
    assert logs[0] == logs[1] != logs[2] == logs[3]


async def check_logs_without_a_mark_file(url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that writes as soon as it starts keeps its log on its host, until the host restarts."""
    logs = []
    for has_rebooted in (False, False, False, True, False):
        if has_rebooted:
            reboot()
        async with Node.open(url, replica_id="berlin", listen="127.0.0.1:0") as node:
            logs.append((await node.replicator.update("starts", GCounter, GCounter.increment)).log_id)
    assert logs[0] == logs[1] == logs[2] != logs[3] == logs[4]


async def check_that_a_removed_replica_refuses_other_processes(url: str) -> None:
    """Open and new handles are refused until the journal has another replica id."""
    async with (
        Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Journal.open(url) as other,
    ):
        stream = other.replicated_event_stream("s", Written, replica_id="clerk", follows="observed")
        async with Node.open(url, replica_id="oslo", peers=[berlin.address], local=["plain"]) as oslo:
            await stream.persist(Written("before"))
            await same([berlin, other])
            await oslo.leave(PATIENCE_SECONDS)
            with pytest.raises(ReadOnlyJournalError, match="'oslo' was removed from the cluster"):
                await stream.persist(Written("refused"))
        async with Journal.open(url) as later:
            with pytest.raises(ReadOnlyJournalError, match="another replica_id"):
                await later.replicated_event_stream("s", Written, replica_id="later", follows="observed").persist(
                    Written("refused")
                )
            await later.event_stream("plain", Written).persist(Written("local"))
        async with Node.open(url, replica_id="bergen", peers=[berlin.address]):
            await stream.persist(Written("after"))
            await same([berlin, other])
        assert await names(berlin) == ["before", "after"]


async def check_that_waits_cover_other_processes(url: str) -> None:
    """`wait_until_held` and `leave` include a commit that the node has not noticed yet."""
    async with (
        Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Node.open(url, replica_id="oslo", peers=[berlin.address]) as oslo,
        Journal.open(url) as other,
    ):
        stream = other.replicated_event_stream("s", Written, replica_id="clerk", follows="observed")
        for count in range(1, 6):
            await stream.persist(Written("held"))
            await oslo.wait_until_held(2, PATIENCE_SECONDS)
            assert len(await names(berlin)) == count
        await stream.persist(Written("last"))
        await oslo.leave(PATIENCE_SECONDS)
        assert "last" in await names(berlin)


async def check_that_a_leaving_log_is_forgotten(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its deleted key leaves no record, and what another process writes during the seal arrives."""
    async with (
        Node.open(f"{url}x", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Node.open(url, replica_id="oslo", peers=[berlin.address]) as oslo,
    ):
        await oslo.replicator.update("visits", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
        append = replica_store_of(oslo).append_operations
        acknowledged: list[str] = []

        async def append_beside_a_clerk(changes: Any) -> Any:
            with clerks(url, ["clerk"]) as (pipe,):
                acknowledged.append(await anyio.to_thread.run_sync(pipe.recv))
                appended = await append(changes)
                pipe.send("end")
                with suppress(EOFError):
                    while True:
                        acknowledged.append(await anyio.to_thread.run_sync(pipe.recv))
            return appended

        async def is_forgotten() -> bool:
            await berlin.replicator.checkpoint()
            return not await replica_store_of(berlin).states(prefix="visits", limit=1)

        monkeypatch.setattr(oslo.journal.store, "append_operations", append_beside_a_clerk)
        monkeypatch.setattr("replication.operation.sealing.PATIENCE_SECONDS", PATIENCE_SECONDS)
        await oslo.leave(PATIENCE_SECONDS)
        assert acknowledged
        assert await names(berlin, STREAM) == acknowledged
        await berlin.replicator.delete("visits")
        await until(is_forgotten, pause=0.1)
