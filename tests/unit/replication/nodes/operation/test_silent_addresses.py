"""A silent address in `peers` holds cleanup back and is reported, unless it is that of a former member."""

import anyio
import pytest

from crdts import GCounter
from replication import QuorumTimeoutError
from tests.simulation.node_stories import copy_of
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time, stored_keys


def advised(caplog) -> list[str]:
    """Return the address in each warning that advises `remove_peer`."""
    return [text.split("peer address ")[1].split()[0] for text in caplog.messages if "remove_peer" in text]


async def with_one_list(cluster, names):
    """Start nodes of which the first lists all addresses, and return that one."""
    a = await cluster.start(names[0], *names)
    for name in names[1:]:
        await cluster.start(name, names[0])
    await add(a, "first", replicas=len(names))
    return a


async def is_cleaned_up(node) -> bool:
    await node.replicator.update("old", GCounter, GCounter.increment)
    await node.replicator.delete("old")
    await anyio.sleep(60)
    return await stored_keys(node, "old") == []


@pytest.mark.slow
@pytest.mark.parametrize("names", ["ac", "abc"])
@pytest.mark.parametrize("ending", ["remove", "leave", "remove and restart", "restart and remove", "upgrade"])
@in_virtual_time
async def test_nothing_waits_for_a_former_members_address(cluster, caplog, names, ending):
    a = await with_one_list(cluster, names)
    if ending == "leave":
        await cluster.nodes["c"].leave()
    await cluster.stop("c")
    if ending in ("restart and remove", "upgrade"):
        await cluster.stop("a")
        if ending == "upgrade":  # release 0.12.0 has stored only the addresses that members announce
            cluster.stores["a"] = copy_of(cluster.stores["a"])
            await cluster.stores["a"].remember("listed", None)
        a = await cluster.start("a", *names)
    if ending != "leave":
        await a.remove("c")
    if ending == "remove and restart":
        for peers in ((), names):  # a start without addresses forgets none
            await anyio.sleep(5)
            await cluster.stop("a")
            a = await cluster.start("a", *peers)
    await add(a, "second", replicas="all")
    assert await is_cleaned_up(a)
    await anyio.sleep(400)
    assert advised(caplog) == []


@pytest.mark.slow
@pytest.mark.parametrize("address", ["d", "c"])
@in_virtual_time
async def test_a_newly_listed_address_counts_after_a_removal(cluster, caplog, address):
    a = await with_one_list(cluster, "abc")
    await cluster.stop("c")
    await a.remove("c")
    if address == "c":
        a.remove_peer("c")
    a.add_peer(address)
    with pytest.raises(QuorumTimeoutError, match=f"required 3 .* {address} has not answered.* call remove_peer"):
        await add(a, "second", replicas="all")
    assert not await is_cleaned_up(a)
    await anyio.sleep(300)
    assert advised(caplog) == [address]
    await anyio.sleep(1_000)
    assert advised(caplog) == [address, address]

    a.remove_peer(address)
    assert a._silent_addresses.long_silent() == {}
    assert await is_cleaned_up(a)


@pytest.mark.slow
@in_virtual_time
async def test_the_address_of_a_node_that_never_came_is_reported_but_not_that_of_a_silent_member(cluster, caplog):
    a = await with_one_list(cluster, "abc")
    a.add_peer("d")
    await cluster.stop("a", "c")
    a = await cluster.start("a", *"abcd")
    await anyio.sleep(400)
    assert advised(caplog) == ["d"]
    await cluster.start("d")
    await anyio.sleep(30)
    assert a._silent_addresses.long_silent() == {}


@pytest.mark.slow
@in_virtual_time
async def test_a_node_that_cannot_reach_its_own_listed_address_reports_it(cluster, caplog):
    cluster.network.cut("a", "a")
    await with_one_list(cluster, "abc")
    await anyio.sleep(400)
    assert advised(caplog) == ["a"]


@pytest.mark.slow
@in_virtual_time
async def test_an_address_that_holds_nothing_back_is_not_reported(cluster, caplog):
    a = await with_one_list(cluster, "abc")
    await cluster.stop("c")
    await a.remove("c")
    await cluster.start("d", "a")  # as many members as addresses
    await anyio.sleep(400)
    assert advised(caplog) == []


@pytest.mark.parametrize("has_met_it", [False, True])
@in_virtual_time
async def test_a_node_whose_server_is_unreachable_gets_no_advice(cluster, caplog, has_met_it):
    if has_met_it:
        await with_one_list(cluster, ["server", "device", "former"])
        await cluster.stop("former")
        await cluster.nodes["device"].remove("former")
        await cluster.stop("server", "device")
    await cluster.start("device", "server", "another-name-of-the-server")
    await anyio.sleep(400)
    assert advised(caplog) == []


@pytest.mark.slow
@in_virtual_time
async def test_a_device_that_reaches_another_device_but_not_its_hub_gets_no_advice(cluster, caplog):
    device = await with_one_list(cluster, ["device", "hub", "neighbour"])
    device._core.meet_hub("hub")
    await cluster.stop("hub")
    device.add_peer("another-name-of-the-hub")
    await anyio.sleep(400)
    assert advised(caplog) == []
