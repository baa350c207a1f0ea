"""A node learns that all members are upgraded, also through other members, and remembers that."""

import anyio
import pytest

from replication import Settings
from replication.engine import greeting
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


async def chain(cluster, names):
    """Start nodes that each reach only their neighbours."""
    for place, name in enumerate(names):
        cluster.part([name], names[place + 2 :])
        await cluster.start(name, *names[max(place - 1, 0) : place])
    await anyio.sleep(20)


def convinced(cluster) -> str:
    return "".join(sorted(name for name, node in cluster.nodes.items() if node._core.are_all_upgraded))


async def start_without_release(cluster, name, *peers):
    """Start a node whose first greetings look like those of release 0.12.0."""
    send = greeting.Greeter._send_greeting

    async def as_earlier(greeter):
        if greeter._connection.replica_id in peers and greeter._connection.own_address == name:
            greeter._ours, greeter._upgraded = greeting.msgspec.structs.replace(greeter._ours, release=""), None
        await send(greeter)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(greeting.Greeter, "_send_greeting", as_earlier)
        await cluster.start(name, *peers)
        await anyio.sleep(20)


@pytest.mark.parametrize("is_quiet", [False, True])
@in_virtual_time
async def test_the_ends_of_a_chain_learn_of_each_other_and_remember_it(cluster, is_quiet):
    cluster.settings = Settings(gossip_interval_seconds=1.0, quiet=is_quiet)
    await chain(cluster, "abcde")
    assert convinced(cluster) == "abcde"
    await cluster.stop(*"abcde")
    await cluster.start("a")
    assert convinced(cluster) == "a"


@pytest.mark.parametrize("ending", ["upgrade", "removal"])
@in_virtual_time
async def test_one_distant_member_of_an_earlier_release_counts_until_it_is_upgraded_or_removed(cluster, ending):
    await chain(cluster, "abc")
    cluster.part("ab", "d")
    await start_without_release(cluster, "d", "c")
    await cluster.stop("d", "a")
    await cluster.start("a", "b")
    await anyio.sleep(20)
    assert convinced(cluster) == ""
    await (cluster.start("d", "c") if ending == "upgrade" else cluster.nodes["c"].remove("d"))
    await anyio.sleep(20)
    assert convinced(cluster).startswith("abc")


@in_virtual_time
async def test_a_peer_that_goes_back_to_an_earlier_release_is_noticed(cluster):
    await chain(cluster, "ab")
    await cluster.stop("b")
    await start_without_release(cluster, "b", "a")
    await cluster.stop("b")
    assert convinced(cluster) == ""
