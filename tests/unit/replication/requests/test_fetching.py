"""A change at "majority" or "all" first fetches what a majority holds, through every entrance."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest

from calliope.runtime.event_loop import EventLoop
from crdts import RGA, GCounter, ORSet, PNCounter
from replication import KeyHistory, QuorumTimeoutError, RequestId
from replication.asgi import SharedReplicator
from replication.asgi.key_calls import KeyCalls
from replication.engine.agreement import CoreAgreement
from replication.keys.writes.fetching import Fetching
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.replication.http_api.http_nodes import api_of, node_of
from tests.unit.replication.nodes.operation.clusters import add, elements, in_virtual_time

LONG = 60


@asynccontextmanager
async def entrances() -> AsyncIterator[SimpleNamespace]:
    """Open three nodes, and the entrances of the third. `fetches` has the quorum of each of their fetches."""
    caught_up, fetches = CoreAgreement.caught_up, []

    def noted(self, replicas, timeout, **options):
        fetches.append(replicas)
        return caught_up(self, replicas, timeout, **options)

    async with AsyncExitStack() as stack:
        network = await stack.enter_async_context(MemoryNetwork())
        a, _, c = [
            await stack.enter_async_context(node_of(network, name, tuple("abc"[:n]))) for n, name in enumerate("abc")
        ]
        await add(c, "ann", replicas=3)
        socket, calls = Path(stack.enter_context(tempfile.TemporaryDirectory()), "keys"), KeyCalls(c.replicator)
        await stack.enter_async_context(calls.serving(socket))
        http = await stack.enter_async_context(api_of(c))
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(CoreAgreement, "caught_up", noted)
        worker = SharedReplicator(lambda: socket, "worker")
        yield SimpleNamespace(network=network, a=a, keys=c.replicator, worker=worker, http=http, fetches=fetches)


async def request(at, method: str, headers=None, **options) -> None:
    response = await at.http.client.request(method, "/keys/set", headers=headers, **options)
    assert response.status == 200, await response.text()


def remove_bob(names: ORSet) -> None:
    names.remove("bob")


REMOVE_BOB = {"type": "ORSet", "method": "remove", "arguments": ["bob"]}

REMOVALS = {
    "node, update": lambda at, **quorum: at.keys.update("set", ORSet, remove_bob, **quorum),
    "node, update with an id": lambda at, **quorum: at.keys.update("set", ORSet, remove_bob, request_id="r", **quorum),
    "node, delete": lambda at, **quorum: at.keys.delete("set", **quorum),
    "node, history": lambda at, **quorum: KeyHistory(at.keys, "set", ORSet).update(remove_bob, **quorum),
    "worker, update": lambda at, **quorum: at.worker.update("set", ORSet, remove_bob, **quorum),
    "worker, delete": lambda at, **quorum: at.worker.delete("set", **quorum),
    "HTTP, POST": lambda at, **quorum: request(at, "POST", json=REMOVE_BOB | quorum),
    "HTTP, POST with If-Match": lambda at, **quorum: request(at, "POST", {"If-Match": "*"}, json=REMOVE_BOB | quorum),
    "HTTP, DELETE": lambda at, **quorum: request(at, "DELETE", params=quorum),
    "HTTP, DELETE with If-Match": lambda at, **quorum: request(at, "DELETE", {"If-Match": "*"}, params=quorum),
}


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("replicas", ["majority", "all"])
@pytest.mark.parametrize("name", REMOVALS)
async def test_a_removal_sees_an_addition_that_its_replica_has_missed(name, replicas):
    async def heal_during_the_call():
        await until(lambda: at.fetches)
        at.network.heal()

    async with entrances() as at, anyio.create_task_group() as tasks:
        for other in "ab":
            at.network.cut(other, "c", one_way=True)
        await add(at.a, "bob", replicas="majority")
        at.fetches.clear()
        tasks.start_soon(heal_during_the_call)
        await REMOVALS[name](at, replicas=replicas, timeout=LONG)
        assert "bob" not in await at.a.replicator.get("set", ORSet, "all", LONG)


async def submit_a_value(at, **quorum) -> None:
    value = await at.keys.get("n", PNCounter)
    value.increment(5)
    await at.keys.update("n", value, **quorum)


BLIND = {
    "node, increment": (1, lambda at, **quorum: at.keys.update("n", PNCounter, PNCounter.increment, **quorum)),
    "node, decrement": (-1, lambda at, **quorum: at.keys.update("n", PNCounter, PNCounter.decrement, **quorum)),
    "node, value": (5, submit_a_value),
    "worker, increment": (1, lambda at, **quorum: at.worker.update("n", PNCounter, PNCounter.increment, **quorum)),
    "HTTP, increment": (7, lambda at, **quorum: at.http.do("n", "PNCounter", "increment", 7, **quorum)),
}


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("name", BLIND)
async def test_a_change_that_cannot_read_the_value_fetches_nothing(name):
    expected, change = BLIND[name]
    async with entrances() as at:
        await change(at, replicas="all", timeout=LONG)
        assert (at.fetches, (await at.a.replicator.get("n", PNCounter)).value) == ([], expected)


@pytest.mark.anyio
async def test_the_writes_of_one_turn_share_a_fetch(monkeypatch):
    async def noted(_self, replicas, _timeout):
        fetches.append(replicas)

    async with MemoryNetwork() as network, node_of(network, "a") as node:
        fetches = []
        monkeypatch.setattr(CoreAgreement, "caught_up", noted)
        async with anyio.create_task_group() as tasks:
            for number in range(100):
                tasks.start_soon(add, node, str(number), "majority")
        assert len(await elements(node)) == 100
    assert fetches in (["majority"], ["majority"] * 2)  # trio can run the first write again before the others begin


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("is_first_cancelled", [False, True])
async def test_a_write_that_joins_a_fetch_late_in_a_long_turn_has_its_whole_timeout(is_first_cancelled):
    now, timeouts, first = 0, [], anyio.CancelScope()

    async def caught_up(_replicas, timeout):
        timeouts.append(timeout)

    async def write_first():
        with first:
            await fetching.fetch(10)

    async def compute_and_write():
        nonlocal now
        now = 60
        if is_first_cancelled:
            first.cancel()
        assert (await fetching.fetch(10)).began == 60

    fetching = Fetching(caught_up, SimpleNamespace(now=lambda: now), EventLoop())
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(write_first)
        tasks.start_soon(compute_and_write)
    assert timeouts == [9]


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_writes_of_one_key_keep_their_order_and_share_commits(monkeypatch):
    async def append():
        called.append(number := len(called))
        await node.replicator.update("list", RGA, lambda items: items.append(number), replicas="majority")

    monkeypatch.setattr("trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING", False)  # Hypothesis makes trio shuffle
    async with MemoryNetwork() as network, node_of(network, "a") as node:
        called, store = [], node.journal.store
        for _ in range(10):  # trio reverses about half of its turns
            async with anyio.create_task_group() as tasks:
                for _ in range(100):
                    tasks.start_soon(append)
        assert list(await node.replicator.get("list", RGA)) == called
        assert store.vector[store.log_id] < 150  # with one write in each turn of the loop, it is about 400


async def cut_off(cluster):
    nodes = await cluster.form("abc")
    await anyio.sleep(10)
    cluster.part("ab", "c")
    return nodes[0].replicator, nodes[2].replicator


@pytest.mark.slow
@in_virtual_time
async def test_without_a_majority_the_update_is_stored_before_its_timeout_and_raises(cluster):
    a, c = await cut_off(cluster)
    began, called = anyio.current_time(), []
    with pytest.raises(QuorumTimeoutError, match="1 of the required 2"):
        await c.update("set", ORSet, lambda s: (called.append(anyio.current_time()), s.add("x")), replicas="majority")
    assert [round(time - began, 1) for time in (*called, anyio.current_time())] == [4.5, 5]
    cluster.network.heal()
    assert "x" in await a.get("set", ORSet, "all", LONG)


@pytest.mark.slow
@in_virtual_time
async def test_an_update_whose_fetch_timed_out_raises_even_if_it_is_confirmed(cluster):
    a, c = await cut_off(cluster)
    await a.update("set", ORSet, lambda names: names.add("bob"), replicas="majority")

    def remove_and_heal(names):
        remove_bob(names)
        names.add("x")
        cluster.network.heal()

    with pytest.raises(QuorumTimeoutError, match="may have lacked earlier updates"):
        await c.update("set", ORSet, remove_and_heal, replicas="majority", timeout=600)
    assert {"bob", "x"} <= set(await a.get("set", ORSet, "majority"))


@in_virtual_time
async def test_a_repetition_of_a_confirmed_request_needs_no_other_replica(cluster):
    *_, c = await cluster.form("abc")
    options = {"replicas": "majority", "request_id": "once"}
    first = await c.replicator.update("list", RGA, lambda items: items.append(1), **options)
    cluster.part("ab", "c")
    assert await c.replicator.update("list", RGA, lambda items: items.append(1), **options) == first


@pytest.mark.slow
@pytest.mark.parametrize("cancelled", [0, 1])
@pytest.mark.parametrize("pause", [0, 0.1])
@in_virtual_time
async def test_a_cancelled_write_stores_nothing_and_the_others_keep_their_order(cluster, cancelled, pause):
    _, c = await cut_off(cluster)
    scopes = [anyio.CancelScope() for _ in range(4)]

    async def append(number):
        with scopes[number]:
            await c.update("list", RGA, lambda items: items.append(number), replicas="majority", timeout=LONG)

    async with anyio.create_task_group() as tasks:
        for number in range(4):
            tasks.start_soon(append, number)
            if pause:
                await anyio.sleep(pause)
        await anyio.sleep(1)
        scopes[cancelled].cancel()
        await anyio.sleep(1)
        assert not await c.find("list")
        cluster.network.heal()
    assert list(await c.get("list", RGA)) == [number for number in range(4) if number != cancelled]


@in_virtual_time
async def test_an_increment_does_not_overtake_an_earlier_reset(cluster):
    a, *_ = await cluster.form("abc")
    await a.replicator.update("n", GCounter, lambda counter: counter.increment(10))
    async with anyio.create_task_group() as tasks:
        for function in (GCounter.clear, GCounter.increment):
            tasks.start_soon(lambda each=function: a.replicator.update("n", GCounter, each, replicas="majority"))
    assert (await a.replicator.get("n", GCounter)).value == 1


@pytest.mark.slow
@in_virtual_time
async def test_a_request_that_waits_for_an_absent_member_holds_up_no_other_write(cluster):
    a, _ = await cut_off(cluster)

    async def repeat():
        with suppress(QuorumTimeoutError):
            await a.update("set", ORSet, remove_bob, replicas="majority", request_id=RequestId("lost", age=1.0))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(repeat)
        await anyio.sleep(0.01)
        with anyio.fail_after(1):
            await a.update("set", ORSet, lambda names: names.add("x"), replicas="majority")
