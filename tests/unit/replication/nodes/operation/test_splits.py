"""Two sides that have removed each other report that, and one side can return under new ids."""

import anyio
import pytest

from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import emails, people
from tests.unit.replication.nodes.operation.clusters import Cluster, add, elements, in_virtual_time, removed

pytestmark = pytest.mark.slow


async def split(cluster: Cluster, servers, branches) -> None:
    """Let two sides remove each other, and write."""
    cluster.part(servers, branches)
    for side, others in ((servers, branches), (branches, servers)):
        for other in others:
            await cluster.nodes[side[0]].remove(other)
        await add(cluster.nodes[side[0]], side[0], replicas=len(side))


@in_virtual_time
async def test_both_sides_report_a_split_until_one_returns_under_a_new_id(cluster, caplog):
    a, b, c = await cluster.form("abc")
    await split(cluster, "ab", "c")
    cluster.network.heal()
    await anyio.sleep(90)
    for node in (a, b, c):
        assert "have removed each other" in await node.why_not_ready()
    assert caplog.text.count("the cluster is split: replica 'a' and 'c'") == 1
    await add(a, "later", replicas=2)
    await cluster.stop("c")
    returned = await cluster.start("c2", "a", journal_of="c")
    await anyio.sleep(8)
    for node in (a, b, returned):
        assert (await node.why_not_ready(), await removed(node)) == ("", {"c"})
        assert await elements(node) == {"first", "a", "c", "later"}


@in_virtual_time
async def test_members_that_never_meet_the_other_side_report_the_split_too(cluster):
    await cluster.form("abc")
    await split(cluster, "ab", "c")
    newcomers = [await cluster.start("d", "a"), await cluster.start("e", "d"), await cluster.start("f", "c")]
    await anyio.sleep(5)
    cluster.network.heal()
    await anyio.sleep(30)
    for node in newcomers:
        assert "reports that two sides have removed each other" in await node.why_not_ready()
    for name in "cf":
        await cluster.stop(name)
    await anyio.sleep(60)
    assert [await node.why_not_ready() for node in newcomers[:2]] == ["", ""]


@in_virtual_time
async def test_a_newcomer_whose_only_peer_was_removed_finds_the_cluster(cluster):
    a, _, c = await cluster.form("abc")
    await a.remove("c")
    await anyio.sleep(5)
    assert "was removed" in await c.why_not_ready()
    newcomer = await cluster.start("d", "c")
    await anyio.sleep(30)
    assert await elements(newcomer) == {"first"}


@in_virtual_time
async def test_the_report_ends_when_the_other_side_is_switched_off(cluster):
    a, _, _ = await cluster.form("abc")
    await split(cluster, "ab", "c")
    cluster.network.heal()
    await anyio.sleep(20)
    await cluster.stop("c")
    await anyio.sleep(20)
    assert "split" in await a.why_not_ready()
    await anyio.sleep(20)
    assert await a.why_not_ready() == ""


@pytest.mark.parametrize("has_learnt", [False, True])
@in_virtual_time
async def test_a_returning_replica_rejoins_the_members_that_it_had_removed(cluster, has_learnt):
    a, b, c = await cluster.form("abc")
    cluster.part("ab", "c")
    await a.remove("c")
    await c.remove("b")
    await add(c, "c")
    if has_learnt:
        cluster.network.heal()
        await anyio.sleep(20)
        assert "was removed" in await c.why_not_ready()
    await cluster.stop("c")
    await add(await cluster.start("c2", "a", "b", journal_of="c"), "c2", replicas=3)
    await cluster.stop("c2")
    returned = await cluster.start("c2", "b")
    await add(returned, "again", replicas="all")
    for node in (a, b, returned):
        assert (await removed(node), await elements(node)) == ({"c"}, {"first", "c", "c2", "again"})


@in_virtual_time
async def test_a_replica_that_returns_through_its_old_side_first_brings_none_of_its_removals(cluster):
    a, *_ = await cluster.form("abcd")
    await split(cluster, "ab", "cd")
    await cluster.stop("c")
    returned = await cluster.start("c2", "d", journal_of="c")
    await add(returned, "c2", replicas=2)
    returned.add_peer("a")
    await anyio.sleep(20)
    await cluster.stop("d")
    last = await cluster.start("d2", "c2", journal_of="d")
    await add(last, "d2", replicas=4)
    for node in (a, returned, last):
        assert (await removed(node), await elements(node)) == ({"c", "d"}, {"first", "a", "c", "c2", "d2"})


@in_virtual_time
async def test_an_earlier_removal_holds_before_and_after_the_return(cluster, caplog):
    a, _, x = await cluster.form("acx")
    cluster.part("ac", "x")
    await a.remove("x")
    await add(a, "told", replicas=2)
    await add(x, "late")
    await split(cluster, "a", "c")
    await cluster.stop("c")
    returned = await cluster.start("c2", "x", journal_of="c")
    await anyio.sleep(10)
    assert "was removed when this journal had the id 'c'" in caplog.text
    returned.add_peer("a")
    await anyio.sleep(30)
    assert "was removed" in await x.why_not_ready()
    for node in (a, returned):
        assert (await removed(node), await elements(node)) == ({"c", "x"}, {"first", "told", "a", "c"})


@in_virtual_time
async def test_a_journal_that_gets_its_id_back_tells_its_removals_again(cluster):
    a, x = await cluster.form("ax")
    cluster.part("a", "x")
    await a.remove("x")
    await add(a, "a")
    await cluster.stop("a")
    await cluster.start("look", journal_of="a")
    await cluster.stop("look")
    await cluster.start("a", journal_of="look")
    cluster.network.heal()
    await anyio.sleep(30)
    assert "was removed" in await x.why_not_ready()


@in_virtual_time
async def test_members_still_exchange_keys_after_a_replica_that_had_removed_them_returns(cluster):
    a, b, _ = await cluster.form("abc", keys=True)
    await anyio.sleep(3)
    await split(cluster, "ab", "c")
    await cluster.stop("c")
    returned = await cluster.start("c2", "a", journal_of="c", keys=True)
    await anyio.sleep(15)
    await people(a).persist(Registered("ada", ADA))
    with anyio.fail_after(60):
        assert [await emails(node, 1) for node in (b, returned)] == [[ADA], [ADA]]
    assert a.journal.shared_keys.ledger.removed == {"c"}


@in_virtual_time
async def test_a_withdrawn_removal_brings_back_no_replica_that_the_cluster_has_never_known(cluster):
    a, c = await cluster.form("ac")
    cluster.part("a", "cx")
    await add(await cluster.start("x", "c"), "x", 2)
    await cluster.stop("x")
    for remover, name in ((c, "x"), (a, "c")):
        await remover.remove(name)
    await cluster.stop("c")
    await cluster.start("c2", "a", journal_of="c")
    await anyio.sleep(10)
    await cluster.stop("c2")
    returned = await cluster.start("c2", "a")
    assert {each.replica_id for each in await returned.members() if each.state != "removed"} == {"a", "c2"}


@in_virtual_time
async def test_a_removal_that_no_member_has_heard_of_is_withdrawn_although_the_old_id_stays(cluster):
    a, b, c = await cluster.form("abc")
    cluster.part("ab", "c")
    await c.remove("b")
    await add(c, "c")
    await add(b, "b")
    await cluster.stop("c")
    returned = await cluster.start("c2", "a", journal_of="c")
    await anyio.sleep(10)
    for node in (a, b, returned):
        assert (await removed(node), await elements(node)) == (set(), {"first", "b", "c"})


@in_virtual_time
async def test_a_replica_that_had_removed_all_members_joins_them_once_they_remove_its_old_id(cluster):
    a, c = await cluster.form("ac")
    cluster.part("a", "c")
    await c.remove("a")
    await add(c, "c")
    await cluster.stop("c")
    await cluster.start("c2", "a", journal_of="c")
    await anyio.sleep(10)
    assert (await removed(a), await elements(a)) == (set(), {"first"})
    await a.remove("c")
    await anyio.sleep(30)
    assert await elements(a) == {"first", "c"}
