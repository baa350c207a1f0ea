"""A node leaves only if members that stay have its keys of personal data."""

import anyio
import pytest

from calliope import UntypedEvent
from replication import HandoverError
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import emails, people
from tests.unit.replication.nodes.operation.clusters import Cluster, add, in_virtual_time, removed

pytestmark = pytest.mark.slow


async def tablets(cluster: Cluster, names: str):
    """Start a relay without keys, and tablets that all have the key of one person."""
    await cluster.start("relay")
    nodes = [await cluster.start(name, "relay", keys=True) for name in names]
    await people(nodes[0]).persist(Registered("ada", ADA))
    for node in nodes:
        assert await emails(node, 1) == [ADA]
        await node.wait_until_held(len(names) + 1, 60)
    return nodes


@in_virtual_time
async def test_the_only_keys_stay_unless_they_are_abandoned(cluster):
    [a] = await tablets(cluster, "a")
    with pytest.raises(HandoverError, match=r"1 of its keys of personal data: no other member .* abandon_keys=True"):
        await a.leave()
    await add(a, "later", replicas=2)
    assert await a.why_not_ready() == ""
    with pytest.raises(TypeError, match="abandon_keys must be True or False"):
        await a.leave(abandon_keys="no")
    await a.leave(abandon_keys=True)
    assert await removed(cluster.nodes["relay"]) == {"a"}


@in_virtual_time
async def test_keys_reach_a_member_behind_a_relay_that_joins_during_the_wait(cluster):
    [a] = await tablets(cluster, "a")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(a.leave, 60)
        await anyio.sleep(5)
        b = await cluster.start("b", "relay", keys=True)
    await cluster.stop("a")
    assert await emails(b, 1) == [ADA]


@in_virtual_time
async def test_a_member_that_was_sent_the_keys_but_runs_without_them_does_not_count(cluster):
    a, _ = await tablets(cluster, "ab")
    await cluster.stop("b")
    await cluster.start("b", "relay")
    with pytest.raises(HandoverError, match=r"let a member with keys run and stay \('b'\)"):
        await a.leave()


@in_virtual_time
async def test_the_last_two_holders_cannot_leave_at_once(cluster):
    async def leave(node):
        with pytest.raises(HandoverError, match="keys of personal data"):
            await node.leave()

    a, b = await tablets(cluster, "ab")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(leave, a)
        tasks.start_soon(leave, b)
    await people(a).persist(Registered("bob", "bob@example.org"))
    assert await emails(b, 2) == [ADA, "bob@example.org"]
    await a.leave()
    with pytest.raises(HandoverError, match="2 of its keys"):
        await b.leave()


@pytest.mark.parametrize("name", ["a", "renamed"])
@pytest.mark.parametrize("has_empty_store", [False, True])
@in_virtual_time
async def test_keys_count_also_if_the_node_was_opened_without_them(cluster, name, has_empty_store):
    await tablets(cluster, "a")
    await cluster.stop("a")
    node = await cluster.start(name, "relay", journal_of="a", keys=has_empty_store)
    with pytest.raises(HandoverError, match="1 of its keys"):
        await node.leave()


@in_virtual_time
async def test_a_node_without_its_keys_leaves_if_another_member_has_them(cluster):
    await tablets(cluster, "ab")
    await cluster.stop("a")
    await (await cluster.start("a", "relay")).leave()
    assert await removed(cluster.nodes["relay"]) == {"a"}


@in_virtual_time
async def test_a_node_that_only_passed_personal_data_on_leaves_without_a_holder(cluster):
    await tablets(cluster, "a")
    node = await cluster.start("n", "relay")
    await add(node, "n", replicas=3)
    await cluster.stop("a")
    await node.leave()
    assert await removed(cluster.nodes["relay"]) == {"n"}


@in_virtual_time
async def test_the_error_counts_the_entries_that_were_not_handed_over(cluster):
    _, b = await cluster.form("ab")
    cluster.part("a", "b")
    await add(b, "offline")
    with pytest.raises(HandoverError, match="'a' is not known to hold 1 of its log entries"):
        await b.leave()


@pytest.mark.parametrize("has_plain_stream", [False, True])
@in_virtual_time
async def test_a_node_that_has_left_warns_of_its_plain_streams(cluster, caplog, has_plain_stream):
    cluster.local = ["orders"]
    _, b = await cluster.form("ab", keys=True)
    if has_plain_stream:
        await b.journal.event_stream("orders", UntypedEvent).persist(UntypedEvent("Placed", 1))
    await b.leave()
    assert ("it has 'orders'; keep the journal" in caplog.text) == bool(caplog.text) == has_plain_stream


@in_virtual_time
async def test_keys_that_a_member_of_this_release_confirms_cause_no_warning(cluster, caplog):
    a, _ = await tablets(cluster, "ab")
    await a.leave()
    assert "has confirmed" not in caplog.text


@in_virtual_time
async def test_a_node_that_reaches_no_member_says_so_and_does_not_suggest_to_abandon_keys(cluster):
    a, _ = await tablets(cluster, "ab")
    cluster.part("a", ["relay", "b"])
    await anyio.sleep(30)
    with pytest.raises(HandoverError, match=r"1 of its keys .*connected with no member: .*has not answered") as raised:
        await a.leave()
    assert "abandon" not in str(raised.value)
