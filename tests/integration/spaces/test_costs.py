"""What openings, idle spaces and closings cost a hub, in counts."""

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack, nullcontext
from datetime import timedelta
from math import inf

import pytest

from calliope import Journal
from calliope.domain import Timers
from calliope.stores.sqlite.lookout import Lookout
from replication.commands.hub import COLLECTION_THRESHOLDS
from replication.spaces import Registry, due, open_spaces
from replication.spaces import space as space_module
from replication.spaces.space import OpenSpace
from replication.spaces.tables import HAS_WORK, Tables
from tests.helpers.insides import open_spaces_of
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import add, admitted, device, hub_in, items_at

pytestmark = pytest.mark.anyio

NAMES = [f"shop-{number}" for number in range(6)]


@pytest.fixture
def calls_of(monkeypatch):
    """Return a function that begins to list the first argument of each call of a function."""

    def listed(owner: object, name: str) -> list:
        calls, original = [], getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda first, *rest: calls.append(first) or original(first, *rest))
        return calls

    return listed


async def test_a_quiet_space_is_woken_only_to_check_its_files(tmp_path, monkeypatch, calls_of, caplog):
    monkeypatch.setattr(space_module, "CROWDED_SECONDS", 0.01)
    monkeypatch.setattr(space_module, "CHECK_SECONDS", inf)
    monkeypatch.setattr(open_spaces, "GROUP_SIZE", 2)
    looks, checks = calls_of(OpenSpace, "look"), calls_of(OpenSpace, "is_needed")
    async with hub_in(tmp_path, idle_seconds=3_600) as hub:
        for name in NAMES[:3]:
            await admitted(hub, name)
            await items_at(hub, name)
        looks.clear()
        await until(lambda: all(looks.count(space) >= 5 for space in open_spaces_of(hub)))
        assert (len(open_spaces_of(hub)), checks) == (3, [])

        journal = (await hub.registry.spaces())[2].journal
        moved = journal.rename(tmp_path / "moved.db")
        monkeypatch.setattr(space_module, "CHECK_SECONDS", 0.0)
        await until(lambda: "shop-2 stays open until its file is back" in caplog.text)
        moved.rename(journal)


async def test_of_many_idle_spaces_only_the_surplus_closes(tmp_path, monkeypatch, calls_of):
    # With an application, each space reads its timers before it closes, and the others go on meanwhile.
    async with hub_in(tmp_path, idle_seconds=0.15, running=nullcontext) as hub, AsyncExitStack() as stack:
        for name in NAMES[:4]:
            [secret] = await admitted(hub, name, "ana")
            await add(await stack.enter_async_context(device(hub, name, "ana", secret)), "milk", replicas=2)
        await until(lambda: all(space.is_resting() for space in open_spaces_of(hub)))
        closings = calls_of(OpenSpace, "give_way")
        monkeypatch.setattr(open_spaces, "AWAKE_MAX", 3)
        await until(lambda: len(open_spaces_of(hub)) <= 3)
        assert len(closings) == 1


async def test_spaces_that_open_together_share_commits_of_the_registry(tmp_path, monkeypatch):
    commits, transaction = [], Tables.transaction

    async def slow_commit(tables: Tables, change):
        if change.__name__ != "write":  # which stores the sightings
            if not commits:  # the first commit lasts until all spaces wait for one
                await until(lambda: tables._changes.waiting_count == len(NAMES))
            commits.append(change)
        return await transaction(tables, change)

    has_begun, report = asyncio.Event(), open_spaces.OpenSpaces._report_unknown
    monkeypatch.setattr(open_spaces.OpenSpaces, "_report_unknown", lambda self: has_begun.set() or report(self))
    async with hub_in(tmp_path, idle_seconds=3_600) as hub:
        await has_begun.wait()  # the start makes a commit too
        for name in NAMES:
            await admitted(hub, name)
        monkeypatch.setattr(Tables, "transaction", slow_commit)
        await asyncio.gather(*(items_at(hub, name) for name in NAMES))
        assert len(commits) <= 2
        assert await hub.registry.tables.rows("SELECT due FROM spaces") == [(0,)] * len(NAMES)


async def test_a_space_reads_all_that_the_registry_says_of_it_in_one_turn(tmp_path, monkeypatch):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme", "ana")
        async with hub.space("acme"):
            [space], lookups, readers = open_spaces_of(hub), hub.registry.tables._lookups, []
            rows = lookups.rows
            monkeypatch.setattr(lookups, "rows", lambda read: readers.append(asyncio.current_task()) or rows(read))
            await space.follow_registry()
            assert readers.count(asyncio.current_task()) == 1


async def test_a_space_without_events_is_not_searched_for_timers(tmp_path, calls_of):
    searches = calls_of(due, "next_timer")
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme") as acme:
            await add(acme.node, "milk")
    assert searches == []


async def test_the_first_timer_of_another_process_is_found_before_the_space_has_heard_of_it(tmp_path, monkeypatch):
    monkeypatch.setattr(Lookout, "look", lambda _: 3_600.0)
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        await items_at(hub, "acme")
        [space] = await hub.registry.spaces()
        async with Journal.open(space.journal) as journal:
            await Timers(journal, "reminders").set("tea", after=timedelta(days=1))
    async with Registry.open(tmp_path / "hub") as registry:
        assert await registry.tables.rows("SELECT stamp FROM spaces") == [(HAS_WORK,)]


# At a twentieth of the size: a real space has about 2,000 objects.
_OPENING_AND_CLOSING = """
import collections, gc, sys

young, *older = map(int, sys.argv[1:])
gc.freeze()
gc.collect()
gc.set_threshold(young // 20, *older)
spaces, objects_max = collections.deque(maxlen=64), 0
for number in range(1_000):
    spaces.append(space := [])
    space += [[space] for _ in range(100)]
    if number % 50 == 0:
        objects_max = max(objects_max, len(gc.get_objects()))
print(objects_max // 100 - len(spaces))
"""


def test_the_command_keeps_few_closed_spaces_in_memory():
    command = [sys.executable, "-c", _OPENING_AND_CLOSING, *map(str, COLLECTION_THRESHOLDS)]
    result = subprocess.run(command, capture_output=True, check=True, timeout=120)
    assert int(result.stdout) < 250
