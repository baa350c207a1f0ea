"""A journal on a server keeps its log over restarts on one host, and never after a restore or on another host."""

from dataclasses import dataclass, field, replace
from itertools import count

import pytest

from crdts import VersionVector
from replication.restarts import sent_mark
from replication.restarts.log_keeper import LogKeeper

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("anyio_backend", ["asyncio"])]


@dataclass
class Stored:
    """What a `LogKeeper` uses of a store."""

    log_id: str = ""
    vector: VersionVector = field(default_factory=VersionVector)
    facts: dict = field(default_factory=dict)

    async def remember(self, name, fact):
        self.facts = {other: kept for other, kept in {**self.facts, name: fact}.items() if kept is not None}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that starts a node, writes and sends one entry, and returns whether the log continued."""
    numbers = count(1)

    async def run(store, host="one", *, address="server", is_confirmed=False, has_peers=True):
        (tmp_path / host).mkdir(exist_ok=True)
        monkeypatch.setattr(sent_mark, "MEMORY", tmp_path / host)
        keeper = LogKeeper(store, None, None, server=address)
        await keeper.start(store.facts, has_peers=has_peers)
        last = keeper.last_log_id("berlin")
        if not (last and (keeper.is_whole or keeper.is_alone)):
            store.log_id = f"berlin~{next(numbers)}"
        await keeper.started()
        if last and is_confirmed:
            store.log_id = last
        store.vector = store.vector.merge(VersionVector({store.log_id: store.vector[store.log_id] + 1}))
        if has_peers:
            keeper.note()
        keeper.close()
        return store.log_id == last

    return run


async def tied(run):
    store = Stored()
    assert [await run(store) for _ in range(3)] == [False, False, True]
    return store


async def test_a_restored_journal_begins_a_new_log(run):
    store = await tied(run)
    backup = replace(store)
    assert await run(store)
    assert not await run(backup)


async def test_a_copy_at_another_address_begins_a_new_log(run):
    assert not await run(await tied(run), address="another server")


async def test_another_host_never_continues_a_tied_log(run):
    store = await tied(run)
    backup = replace(store)
    assert not await run(store, "other", is_confirmed=True)
    assert await run(backup)  # which is safe only because the other host has not used its numbers


async def test_a_log_that_another_host_may_have_continued_needs_all_members(run):
    store = Stored()
    await run(store)
    backup = replace(store)
    assert await run(store, "other", is_confirmed=True)
    assert not await run(backup)


async def test_hosts_that_take_turns_keep_one_log_when_all_members_confirm_it(run):
    store = await tied(run)
    continued = [await run(store, host, is_confirmed=True) for host in ["other", "one"] * 3]
    assert continued == [False, True, True, True, True, True]


async def test_containers_keep_one_log_when_all_members_confirm_it(run):
    store = Stored()
    await run(store, "first")
    assert all([await run(store, f"container {number}", is_confirmed=True) for number in range(3)])


async def test_a_node_without_peers_keeps_its_log_on_any_host(run):
    store = Stored()
    await run(store, has_peers=False)
    assert all([await run(store, host, has_peers=False) for host in ("one", "other", "one", "other")])


@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_a_backup_from_before_the_first_contact_begins_a_new_log(run, is_confirmed):
    store = Stored()
    await run(store, has_peers=False)
    backup = replace(store)
    await run(store, has_peers=False)
    await run(store, is_confirmed=is_confirmed)
    assert not await run(backup, has_peers=False)
