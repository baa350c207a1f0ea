"""After a restore, good devices return with their writes, and the guard's rules apply again."""

import os
import shutil
from contextlib import AsyncExitStack
from itertools import permutations
from pathlib import Path

import pytest

from calliope.copying import back_up, restore
from crdts import LWWMap, VersionVector
from replication import wire
from replication.core.messages import Entries
from replication.spaces import Registry, SpaceError, back_up_hub, restore_space, restores
from tests.helpers.ended_logs import at_any_age as at_any_age
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, add, device, items, items_at, told
from tests.integration.spaces.sites import WRITERS, Site

pytestmark = pytest.mark.anyio

TUESDAY = {"till monday", "van monday", "tablet monday", "tablet early", "tablet late", "till tuesday"}


@pytest.fixture
def site(tmp_path) -> Site:
    return Site(tmp_path)


def orders() -> list:
    """Return all orders of the steps after a restore. Two of them run with the ordinary tests."""
    quick = "revoke van screen tablet till", "screen tablet till revoke van"
    every = map(" ".join, permutations([*WRITERS, "revoke"]))
    marks = [pytest.mark.soak, pytest.mark.release_check(sample=3)]
    return [*quick, *[pytest.param(f"screen {order}", marks=marks) for order in every]]


@pytest.mark.parametrize("order", orders())
async def test_devices_return_to_a_restored_hub_in_any_order(site, caplog, order):
    await site.lose_tuesday()
    for step in order.split():
        async with site.hub() as hub:  # what the hub believes must survive its restarts
            if step == "revoke":
                await hub.registry.revoke("acme", "tablet")
            elif step != "tablet":
                await site.visit(hub, step, "" if step == "screen" else "wednesday")
            elif {each.name: each.state for each in await hub.registry.devices("acme")}[step] == "admitted":
                await site.visit(hub, step)
    async with site.hub() as hub:
        await site.check_equal(hub, TUESDAY | {"till wednesday", "van wednesday"})
        assert "says the other side" not in caplog.text
        async with site.device(hub, "tablet"):
            await told(caplog, "this device was revoked")


@pytest.mark.soak
@pytest.mark.parametrize(("end", "part"), [("left", ""), ("revoked", ""), ("stays", ""), ("stays", "spaces")])
@pytest.mark.parametrize("order", [*map(" ".join, permutations(["till", "van", "revoke"]))])
@pytest.mark.release_check(sample=3)
async def test_devices_that_stay_connected_end_equal_in_any_order(site, order, end, part):
    await site.lose_tuesday(end, part)
    async with site.hub() as hub, AsyncExitStack() as stack:
        nodes = []
        for step in ["screen", *order.split()]:
            if step == "revoke":
                await hub.registry.revoke("acme", "tablet")
            else:
                nodes.append(await stack.enter_async_context(site.device(hub, step)))
                await nodes[-1].sync(PATIENCE)
        for node in nodes:
            assert (await items(node, "all"), node.refusals) == (TUESDAY, 0)


@pytest.mark.parametrize("end", ["left", "revoked"])
async def test_a_device_brings_back_a_removal_and_the_hub_names_it(site, caplog, end):
    await site.lose_tuesday(end)
    async with site.hub() as hub:
        await site.visit(hub, "till", "wednesday")
        assert "space acme, the device till brings back the removal of ['tablet']" in caplog.text
        caplog.clear()
        async with site.device(hub, "tablet") as tablet:
            await until(lambda: "replica tablet was removed" in caplog.text)
            assert "till wednesday" not in await items(tablet)
        await site.check_equal(hub, TUESDAY | {"till wednesday"})


async def test_a_device_that_has_left_returns_its_lost_writes_under_a_new_name(site):
    await site.lose_tuesday("left")
    shutil.copy(site.folder / "tablet.db", site.folder / "spare.db")
    async with site.hub() as hub:
        await hub.registry.revoke("acme", "tablet")
        await site.admit(hub, "spare")
        await site.visit(hub, "spare")
        assert "tablet late" in await items_at(hub, "acme")


async def test_a_device_is_revoked_between_two_restores_of_its_space(site):
    await site.lose_tuesday("stays", "spaces")
    async with site.hub() as hub, hub.space("acme"):
        await hub.registry.revoke("acme", "tablet")
    site.restore("spaces")
    async with site.hub() as hub:
        await site.check_equal(hub, TUESDAY)


async def test_a_space_and_devices_that_the_backup_lacks_return_when_they_are_added_again(site):
    async with site.hub():
        pass
    site.back_up()
    async with site.hub() as hub:
        await site.admit(hub, *WRITERS, "screen")
        await site.monday(hub)
        await site.tuesday(hub)
    site.restore()
    async with site.hub() as hub:
        await site.admit(hub, "till", "van", "screen")
        await site.check_equal(hub, TUESDAY)


async def test_the_operator_tells_of_a_restore_that_left_no_sign(site, caplog):
    await site.lose_tuesday()
    async with site.hub() as hub, hub.space("acme"):
        await hub.registry.tables.rows("DELETE FROM restores")  # as in a disk image
        await hub.registry.revoke("acme", "tablet")
        for name in ("till", "screen"):
            async with site.device(hub, name):
                await told(caplog, "run `calliope hub restored`")
        await hub.registry.note_restore()
        await site.check_equal(hub, TUESDAY)


@pytest.mark.parametrize("case", ["only restarted", "has returned", "removes the hub", "added much later"])
async def test_a_removal_that_no_restore_explains_is_refused(site, caplog, monkeypatch, case):
    async with site.hub() as hub:
        await site.admit(hub, "van", *[] if case == "added much later" else ["till"])
        await site.visit(hub, "van")
    site.back_up()
    async with site.hub() as hub:
        await site.admit(hub, *{"till"} - site.secrets.keys())
        await site.visit(hub, "till")
    if case != "only restarted":
        site.restore()
    async with site.hub() as hub, hub.space("acme") as acme:
        if case == "has returned":
            await site.visit(hub, "till")
        elif case == "added much later":
            monkeypatch.setattr(restores, "ADDING_SECONDS", -3600)
            await site.admit(hub, "till")
        async with site.device(hub, "till", peers=[], offline=True) as till:
            await till.remove("hub" if case == "removes the hub" else "van")
        async with site.device(hub, "till"):
            await told(caplog, "which only the hub may do")
        assert not acme.node.fences


async def test_late_writes_of_a_device_that_was_revoked_before_the_backup_stay_out(site, caplog):
    async with site.hub() as hub:
        await site.admit(hub, "tablet", "spare")
        async with site.device(hub, "tablet") as tablet:
            await add(tablet, "before", 2)
            await hub.registry.revoke("acme", "tablet")
            await add(tablet, "after")
    site.back_up()
    site.restore()
    shutil.copy(site.folder / "tablet.db", site.folder / "spare.db")
    async with site.hub() as hub, site.device(hub, "spare"):
        await told(caplog, "late writes of the removed device 'tablet'")
        assert await items_at(hub, "acme") == {"before"}


async def compact(*nodes) -> None:
    """Let the first node write so much that all drop their earlier operations."""
    known = nodes[0].journal.store.vector
    for _ in range(12):
        await nodes[0].replicator.update("photo", LWWMap, lambda each: each.assign("a", os.urandom(500_000)))
    for node in nodes:
        await items(node, "all")
        await node.replicator.checkpoint()
    await until(lambda: not any(known.descends(node.journal.store.floor) for node in nodes))


@pytest.mark.slow
async def test_the_writes_of_a_revoked_device_return_in_a_snapshot(site):
    async with site.hub() as hub:
        await site.admit(hub, "till", "tablet")
        await site.visit(hub, "tablet", "monday")
    site.back_up()
    async with site.hub() as hub, site.device(hub, "till") as till:
        await site.visit(hub, "tablet", "tuesday")
        await till.sync(PATIENCE)
        await hub.registry.revoke("acme", "tablet")
        await compact(till)
    site.restore()
    async with Registry.open(site.folder / "hub") as registry:
        await registry.revoke("acme", "tablet")
    async with site.hub() as hub:
        assert await site.visit(hub, "till") == await items_at(hub, "acme") == {"tablet monday", "tablet tuesday"}


@pytest.mark.parametrize("compacts", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_a_reader_follows_a_restored_space_and_a_copy_of_it_returns_the_lost_writes(site, caplog, compacts):
    async with site.hub() as hub:
        await site.admit(hub, "screen")
        [space] = await hub.registry.spaces()
        async with hub.space("acme") as acme, site.device(hub, "screen") as screen:
            await add(acme.node, "old")
            await back_up(space.journal, site.folder / "backup")
            await add(acme.node, "lost")
            await screen.sync(PATIENCE)
            if compacts:
                await compact(acme.node, screen)
    space.journal.parent.rename(site.folder / "kept")
    space.journal.parent.mkdir()
    await restore(site.folder / "backup", space.journal)
    assert "shows writes" not in caplog.text
    async with site.hub() as hub, hub.space("acme") as acme:
        await add(acme.node, "new")
        if compacts:
            await compact(acme.node)
        assert await site.visit(hub, "screen") == {"old", "lost", "new"}
        assert await items(acme.node, "majority") == {"old", "new"}
        assert "the device screen shows writes" in caplog.text
        assert "the reader screen shows writes" in caplog.text

        shutil.copy(site.folder / "screen.db", site.folder / "rescue.db")
        await site.admit(hub, "rescue")
        await site.visit(hub, "rescue")
        await hub.registry.revoke("acme", "rescue")
        caplog.clear()
        assert await site.visit(hub, "screen") == await items(acme.node) == {"old", "lost", "new"}
        assert "shows writes" not in caplog.text
        async with device(hub, "acme", "screen", site.secrets["screen"], site.folder / "screen.db") as writer:
            await add(writer, "gold")
            await told(caplog, "may only read")


@pytest.mark.parametrize("lose", [Path.unlink, lambda file: file.write_bytes(b"")], ids=["missing", "empty"])
async def test_a_lost_registry_beside_journals_stops_the_start(site, lose):
    async with site.hub() as hub:
        await site.admit(hub)
        await items_at(hub, "acme")
    lose(hub.registry.folder.registry)
    for opened in (site.hub(), Registry.open(site.folder / "hub")):
        with pytest.raises(SpaceError, match="calliope hub salvage"):
            await opened.__aenter__()


async def test_a_journal_that_an_older_registry_lacks_is_reported_and_can_be_served_again(site, caplog):
    async with site.hub():
        pass
    site.back_up()
    async with site.hub() as hub:
        await site.admit(hub, "till")
        await site.visit(hub, "till", "monday")
        [old] = await hub.registry.spaces()
    shutil.copy(site.folder / "backup" / "registry.db", hub.registry.folder.registry)
    async with site.hub() as hub:
        await until(lambda: f"{old.journal} is not served" in caplog.text)
        await site.admit(hub)
        [new] = await hub.registry.spaces()
    old.journal.parent.rename(new.journal.parent)
    async with site.hub() as hub:
        assert await items_at(hub, "acme") == {"till monday"}


@pytest.mark.soak
@pytest.mark.parametrize("case", ["revoked in time", "van returns first", "van returns last"])
async def test_a_device_whose_revocation_was_lost_cannot_lock_out_another_for_good(site, caplog, case):
    await site.lose_tuesday()
    async with site.hub() as hub:
        if case == "van returns first":
            await site.visit(hub, "van")
        async with site.device(hub, "van", peers=[], offline=True) as van:
            await add(van, "unsent")
        async with site.device(hub, "tablet", peers=[], offline=True) as tablet:
            await tablet.remove("van")
        name = "van"
        if case != "revoked in time":
            await site.visit(hub, "tablet")
            assert "brings back the removal of ['van']" in caplog.text
            name = "spare"
            shutil.copy(site.folder / "van.db", site.folder / "spare.db")
        await hub.registry.revoke("acme", "tablet")
        if name == "spare":
            await hub.registry.note_restore("acme")
            await site.admit(hub, name)
        for each in (name, "till"):
            await site.visit(hub, each)
        for each in (name, "till", "screen"):
            assert await site.visit(hub, each) == TUESDAY | {"unsent"}


@pytest.mark.parametrize("restored", ["nothing", "folder", "registry", "sample"])
async def test_a_restored_registry_warns_until_a_hub_has_started(site, caplog, restored):
    folder = site.folder / "hub"
    async with site.hub() as hub:
        await site.admit(hub, "till")
    site.back_up()
    async with Registry.open(folder) as registry:
        await registry.new_token("acme")
    if restored == "folder":
        site.restore()
    elif restored == "registry":
        shutil.copy(site.folder / "backup" / "registry.db", folder)
    elif restored == "sample":
        shutil.copy(Path(__file__).parents[2] / "data/stored/hub-last-change-1.txt", folder / "last-change")
    for opened, warns in (Registry.open(folder), True), (site.hub(), True), (site.hub(), False):
        caplog.clear()
        async with opened:
            assert ("valid again; repeat" in caplog.text) == (warns and restored != "nothing")


@pytest.mark.parametrize(
    ("stamp", "journal", "wal", "is_untouched"),
    [("1 1", "x", "x", True), ("has work", "x", "", True), ("1 1", "x", "", False), ("created", "", "", False)],
)
def test_a_journal_that_got_no_stamp_at_its_end_is_no_copy(tmp_path, stamp, journal, wal, is_untouched):
    folder = Registry.open(tmp_path).folder
    folder.make_room(file := folder.journal("id"))
    file.write_text(journal)
    file.with_name("journal.db-wal").write_text(wal)
    assert folder.is_untouched("id", stamp) == is_untouched


async def test_a_reader_stops_telling_a_restored_hub_of_its_lost_starts(site):
    """It did so in each gossip round, so its link was never idle and its space never closed."""
    async with site.hub() as hub:
        await site.admit(hub, "screen")
        backup = await back_up_hub(hub.registry, site.folder / "backups")
        await items_at(hub, "acme")
    async with site.hub() as hub, site.device(hub, "screen") as screen:
        await screen.sync(PATIENCE)
        known = screen._core._parts.members.incarnation("hub")
        await restore_space(hub.registry, backup.folder, "acme")
        async with hub.space("acme") as acme:
            await until(lambda: acme.node._core._parts.incarnation.number > known)


async def test_a_reader_may_offer_lost_writes_that_a_writer_has_just_brought_back(site):
    async with site.hub() as hub:
        await site.admit(hub, "till", "screen")
        await site.visit(hub, "till", "monday")
        await hub.registry.note_restore()
        async with site.device(hub, "screen") as screen:
            await screen.sync(PATIENCE)
            connections = screen._links.connections
            page = await screen.journal.store.read_log(have=VersionVector(), after=0, bytes_max=1000)
            await connections["hub"].send(wire.encode(Entries(tuple(page.entries), 0)))
            await screen.sync(PATIENCE)
            assert screen._links.connections == connections


async def test_revoking_a_device_that_a_restore_has_lost_says_what_to_do(tmp_path):
    async with Registry.open(tmp_path) as registry:
        await registry.add_space("acme")
        await registry.note_restore()
        with pytest.raises(SpaceError, match="add it, then revoke it"):
            await registry.revoke("acme", "tablet")
