"""The rights of a `BoundedCounter` belong to a replica, whichever log it writes, and are never spent twice."""

import re
from contextlib import asynccontextmanager, nullcontext
from operator import methodcaller

import anyio
import pytest

from crdts import BoundedCounter, GCounter, InsufficientRightsError, ORMap
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.marks import lose_all_marks
from tests.unit.replication.nodes.restoring import copied

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LONG = 60.0
"""Seconds that only end what hangs."""


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


@pytest.fixture
async def office(network):
    transport = network.transport("office", address="office")
    async with Node.open("memory://", replica_id="office", transport=transport) as node:
        yield node


@pytest.fixture
def till(tmp_path, monkeypatch, network, office):
    """Return a function that opens a node. Each start is like one after a restart of the machine."""
    lose_all_marks(monkeypatch)

    @asynccontextmanager
    async def opened(*, is_online=True):
        async with MemoryNetwork() as nowhere:
            transport = (network if is_online else nowhere).transport("till", address="till")
            peers = ["office"] if is_online else []
            async with Node.open(tmp_path / "till.db", replica_id="till", transport=transport, peers=peers) as node:
                yield node

    return opened


async def do(node, method, *arguments, replicas=2, timeout=LONG):
    change = methodcaller(method, *arguments)
    await node.replicator.update("stock", BoundedCounter, change, replicas=replicas, timeout=timeout)


async def stock_of(node):
    return await node.replicator.get("stock", BoundedCounter)


async def begin_a_log(till):
    async with till(is_online=False) as node:
        await node.replicator.update("starts", GCounter, GCounter.increment)


@pytest.fixture
async def ten_in_an_earlier_log(till):
    async with till() as node:
        await do(node, "increment", 10)
    await begin_a_log(till)


@pytest.mark.slow
async def test_a_new_log_spends_the_rights_of_an_earlier_one(till, office, ten_in_an_earlier_log):
    async with till() as node:
        await do(node, "decrement", 4)
        assert (await stock_of(node)).rights() == (await stock_of(office)).rights("till") == 6
        with pytest.raises(InsufficientRightsError, match="needs rights to 7 and has 6"):
            await do(node, "decrement", 7)
    with pytest.raises(InsufficientRightsError):
        await do(office, "decrement", 1)


@pytest.mark.slow
async def test_so_does_a_counter_in_a_map(till, office):
    for method, amount in (("increment", 10), ("decrement", 4), ("decrement", 5)):
        async with till() as node:
            change = methodcaller("update", "tea", BoundedCounter, methodcaller(method, amount))
            await node.replicator.update("shelf", ORMap, change, replicas=2, timeout=LONG)
        await begin_a_log(till)
    assert (await office.replicator.get("shelf", ORMap)).value == {"tea": 1}


@pytest.mark.slow
async def test_two_values_from_get_inherit_the_rights_only_once(till, office, ten_in_an_earlier_log):
    async with till() as node:
        values = [await node.replicator.get("stock", BoundedCounter, "all", LONG) for _ in range(3)]
        for value in values:
            value.decrement(4)
        for value in values[:2]:
            await node.replicator.update("stock", value, replicas=2, timeout=LONG)
        with pytest.raises(InsufficientRightsError):
            await node.replicator.update("stock", values[2])
    assert (await stock_of(office)).value == 2


@pytest.mark.slow
async def test_a_restored_replica_does_not_spend_rights_again(till, office, tmp_path):
    async with till() as node:
        await do(node, "increment", 10)
    copied(tmp_path, "till", "backup")
    await begin_a_log(till)
    async with till() as node:
        await do(node, "decrement", 7)
    copied(tmp_path, "backup", "till")
    async with till(is_online=False) as node:
        with pytest.raises(InsufficientRightsError, match=r"10 more .* once all members have answered"):
            await do(node, "decrement", 7, replicas=1, timeout=0.01)
    async with till() as node:
        with pytest.raises(InsufficientRightsError):
            await do(node, "decrement", 7)
        await do(node, "decrement", 3)
    assert (await stock_of(office)).value == 0


@pytest.mark.slow
async def test_a_replica_that_knows_no_member_takes_its_rights_over_only_on_request(till):
    async with till(is_online=False) as node:
        await do(node, "increment", 10, replicas=1)
    async with till(is_online=False) as node:
        await node.replicator.get("stock", BoundedCounter, "all")
        with pytest.raises(InsufficientRightsError, match="take_over"), anyio.fail_after(LONG):
            await do(node, "decrement", 1, replicas=1, timeout=10 * LONG)
        await do(node, "take_over", "till", replicas=1)
        assert (await stock_of(node)).rights() == 10


@pytest.mark.slow
async def test_rights_are_transferred_to_a_connected_replica_by_its_id(till, office):
    async with till() as node:
        await do(office, "increment", 10)
        await do(office, "transfer", 4, "till")
        assert (await stock_of(node)).rights() == 4


@pytest.mark.slow
async def test_rights_are_transferred_to_an_absent_replica_that_has_never_written(till, office):
    async with till():
        await do(office, "increment", 10)
    await do(office, "transfer", 4, "till", replicas=1)
    async with till() as node:
        await office.wait_until_held(2, LONG)
        await do(node, "decrement", 4)
    assert (await stock_of(office)).value == 6


@pytest.mark.slow
@pytest.mark.parametrize("receiver", ["tlil", "tlil~0a", "till"], ids=["unknown", "its log", "removed"])
async def test_only_members_receive_rights(office, ten_in_an_earlier_log, receiver):
    await office.remove("till")
    await do(office, "take_over", "till", replicas=1)
    message = f"only to a member of the cluster, not to '{receiver}'; members: office"
    with pytest.raises(ValueError, match=message):
        await do(office, "transfer", 1, receiver)
    with pytest.raises(ValueError, match=message):
        (await stock_of(office)).transfer(1, receiver)
    assert (await stock_of(office)).rights() == 10


@pytest.mark.slow
@pytest.mark.parametrize("log_count", [0, 2])
async def test_rights_for_an_absent_replica_can_be_spent_while_another_member_is_away(
    network, office, tmp_path, log_count
):
    def opened(name, peers=("office",)):
        transport = network.transport(name, address=name)
        files = tmp_path / f"{name}.db", tmp_path / f"{name}.mark"
        return Node.open(files[0], replica_id=name, transport=transport, peers=peers, mark_file=files[1])

    for _ in range(log_count):
        (tmp_path / "till.mark").unlink(missing_ok=True)
        async with opened("till") as node:
            await node.replicator.update("starts", GCounter, GCounter.increment, replicas=2, timeout=LONG)
    for name in ("till", "away"):
        async with opened(name) as node:
            await node.replicator.get("stock", BoundedCounter, 2, LONG)
    await do(office, "increment", 10, replicas=1)
    await do(office, "transfer", 4, "till", replicas=1)
    async with opened("till") as node:
        await office.wait_until_held(2, LONG)
        await do(node, "decrement", 4, replicas=1, timeout=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("precaution", ["none", "delete the mark file", "read at all"])
async def test_a_restore_after_a_failover_needs_a_precaution(network, office, tmp_path, caplog, precaution):
    """The first host sees the same journal and mark as without the failover. It reports what it has spent twice."""

    def opened(host, *peers):
        transport = network.transport("till", address="till")
        mark = tmp_path / f"{host}.mark"
        return Node.open(tmp_path / "till.db", replica_id="till", transport=transport, peers=peers, mark_file=mark)

    async with opened("first", "office") as node:
        await do(node, "increment", 10)
    copied(tmp_path, "till", "backup")
    async with opened("second", "office") as node:
        await do(node, "decrement", 10)
    copied(tmp_path, "backup", "till")
    if precaution == "delete the mark file":
        (tmp_path / "first.mark").unlink()
    async with opened("first", *["office"] * (precaution == "read at all")) as node:
        if precaution == "read at all":
            await node.replicator.get("stock", BoundedCounter, "all", LONG)
        with nullcontext() if precaution == "none" else pytest.raises(InsufficientRightsError):
            await do(node, "decrement", 10, replicas=1, timeout=0)
    async with opened("first", "office") as node:
        assert (await node.replicator.get("stock", BoundedCounter, "all", LONG)).value == 0
    reports = [record.getMessage() for record in caplog.records if "below zero" in record.getMessage()]
    assert len(reports) == (precaution == "none")
    assert all(re.match("key 'stock': log 'till~.*' took over rights to 10 ", report) for report in reports)


@pytest.mark.slow
async def test_a_device_whose_members_are_away_takes_its_rights_over_after_it_has_caught_up(
    network, till, office, tmp_path
):
    transport = network.transport("away", address="away")
    async with Node.open("memory://", replica_id="away", transport=transport, peers=["office"]) as away:
        await do(away, "increment", 1)
    async with till() as node:
        await do(node, "increment", 10)
    copied(tmp_path, "till", "backup")
    async with till() as node:
        await do(node, "take_over", "till")
        await do(node, "decrement", 7)
    copied(tmp_path, "backup", "till")
    async with till() as node:
        await node.replicator.get("stock", BoundedCounter, 2, LONG)
        with pytest.raises(InsufficientRightsError, match=r"3 more .* at the same time.* take_over"):
            await do(node, "decrement", 3, timeout=0.01)
        await do(node, "take_over", "till")
        with pytest.raises(InsufficientRightsError):
            await do(node, "decrement", 4)
        await do(node, "decrement", 3)
    assert (await stock_of(office)).value == 1
