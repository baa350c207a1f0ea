"""An address in `peers` at which no member answers holds cleanup back, and a node says so."""

import anyio
import pytest

from crdts import GCounter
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


@pytest.mark.parametrize("names", ["ac", "abc"])
@pytest.mark.parametrize("ending", ["remove", "leave", "remove and restart"])
@in_virtual_time
async def test_a_former_members_address_is_reported_until_it_is_taken_out(cluster, caplog, names, ending):
    a = await with_one_list(cluster, names)
    if ending == "leave":
        await cluster.nodes["c"].leave()
    await cluster.stop("c")
    if ending != "leave":
        await a.remove("c")
    if ending == "remove and restart":
        await cluster.stop("a")
        a = await cluster.start("a", *names)
    await a.replicator.update("old", GCounter, GCounter.increment)
    await a.replicator.delete("old")
    await anyio.sleep(299)
    assert advised(caplog) == []
    await anyio.sleep(70)
    assert advised(caplog) == ["c"]
    await anyio.sleep(1_000)
    assert (advised(caplog), await stored_keys(a, "old")) == (["c", "c"], ["old"])

    a.remove_peer("c")
    assert a._silent_addresses.long_silent() == {}
    await anyio.sleep(60)
    assert await stored_keys(a, "old") == []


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


@in_virtual_time
async def test_a_node_that_cannot_reach_its_own_listed_address_reports_it(cluster, caplog):
    cluster.network.cut("a", "a")
    await with_one_list(cluster, "abc")
    await anyio.sleep(400)
    assert advised(caplog) == ["a"]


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


@in_virtual_time
async def test_a_device_that_reaches_another_device_but_not_its_hub_gets_no_advice(cluster, caplog):
    device = await with_one_list(cluster, ["device", "hub", "neighbour"])
    device._core.meet_hub("hub")
    await cluster.stop("hub")
    device.add_peer("another-name-of-the-hub")
    await anyio.sleep(400)
    assert advised(caplog) == []
