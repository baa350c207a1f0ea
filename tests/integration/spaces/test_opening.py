"""Spaces open when they are needed or due, and close when they are idle."""

import gc
import shutil
import threading
import time
import weakref
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from math import inf

import anyio
import pytest

from calliope import Journal, JournalBusyError, event
from calliope.domain import Complete, Once, Process, ProcessManager, Scheduler, SetDeadline, Timers
from crdts import LWWMap
from replication.spaces import Hub, Registry, SpaceError, SpaceUnavailableError
from replication.spaces.due import next_work
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items, items_at, told

pytestmark = pytest.mark.anyio


async def due_of(hub, space: str) -> float | None:
    return (await hub.registry.tables.space(space)).due


async def test_an_unused_space_makes_room_and_spaces_in_use_do_not(tmp_path, caplog):
    async with hub_in(tmp_path, open_max=1) as hub:
        await admitted(hub, "acme")
        [secret] = await admitted(hub, "zeta", "ana")
        async with hub.space("acme") as acme:
            await add(acme.node, "milk")
            with pytest.raises(SpaceUnavailableError, match="limit of 1 open spaces"):
                await items_at(hub, "zeta")
            async with device(hub, "zeta", "ana", secret):
                await told(caplog, "limit of 1 open spaces")
        closed = weakref.ref(acme.node)
        del acme
        assert await items_at(hub, "zeta") == set()
        assert hub.open_spaces == ["zeta"]
        await until(lambda: gc.collect() >= 0 and closed() is None)
        assert await items_at(hub, "acme") == {"milk"}


async def test_a_full_space_refuses_writes_and_takes_them_when_it_has_room(tmp_path, caplog):
    async with hub_in(tmp_path, space_bytes_max=400_000) as hub:
        [ana], [ben] = await admitted(hub, "acme", "ana"), await admitted(hub, "zeta", "ben")
        async with device(hub, "acme", "ana", ana, tmp_path / "ana.db") as node:
            await node.replicator.update("photo", LWWMap, lambda each: each.assign("a", b"x" * 500_000))
            await node.wait_until_held(2, PATIENCE)
            await add(node, "milk")
            await told(caplog, "the space is full")
        async with device(hub, "zeta", "ben", ben) as node:
            await add(node, "tea", 2)
        assert await items_at(hub, "acme") == set()
    async with hub_in(tmp_path) as hub, device(hub, "acme", "ana", ana, tmp_path / "ana.db") as node:
        await node.wait_until_held(2, PATIENCE)
        assert await items_at(hub, "acme") == {"milk"}


async def test_damaged_failing_and_stuck_spaces_hold_up_no_other(tmp_path, caplog):
    go_on = anyio.Event()

    @asynccontextmanager
    async def running(space):
        if space.name == "failing":
            raise RuntimeError("a bug")
        if space.name == "stuck":
            await go_on.wait()
        yield f"views of {space.name}"

    async with hub_in(tmp_path, running=running) as hub, anyio.create_task_group() as tasks:
        secrets = {name: (await admitted(hub, name, "ana"))[0] for name in ("damaged", "failing", "stuck", "well")}
        journal = (await hub.registry.spaces())[0].journal
        journal.parent.mkdir(parents=True)
        journal.write_bytes(b"not a journal" * 1000)
        tasks.start_soon(items_at, hub, "stuck")
        for name in ("damaged", "failing"):
            async with device(hub, name, "ana", secrets[name]):
                await told(caplog, f"the space '{name}' has failed; see the log of the hub")
        async with device(hub, "well", "ana", secrets["well"]) as node, hub.space("well") as well:
            await add(node, "milk", 2)
            assert well.state == "views of well"
        go_on.set()
    assert journal.read_bytes() == b"not a journal" * 1000


@event("spaces.ordered")
@dataclass(frozen=True)
class Ordered:
    seconds: float


@event("spaces.missed")
@dataclass(frozen=True)
class Missed:
    pass


def react(state, happened):
    if isinstance(happened, Missed):
        return [Complete()]
    return [SetDeadline("payment", Missed(), after=timedelta(seconds=happened.seconds))]


async def do_nothing(run) -> None:
    pass


@asynccontextmanager
async def application(space):
    journal = space.node.journal
    timers, scheduler = Timers(journal, "reminders"), Scheduler(journal, "office", {"report": do_nothing})
    process = Process(correlate=lambda record: "order", initial=None, evolve=lambda state, _: state, react=react)
    manager = ProcessManager(journal, "payment", process, events=Ordered | Missed, commands=Missed, deliver=do_nothing)
    async with timers.running(), scheduler.running(), manager.running():
        yield timers, scheduler


async def plan(space, kind: str, seconds: float) -> None:
    timers, scheduler = space.state
    if kind == "timer":
        await timers.set("tea", after=timedelta(seconds=seconds))
    elif kind == "job":
        await scheduler.schedule("once", "report", Once(datetime.now(UTC) + timedelta(seconds=seconds)))
    else:
        await space.node.journal.event_stream("order", Ordered).persist(Ordered(seconds))
        await space.node.journal.live_records(types="calliope.process.deadline-set").run_first()


DONE = {"timer": "calliope.timer.fired", "job": "calliope.job.succeeded", "deadline": "calliope.process.completed"}


@pytest.mark.parametrize("kind", DONE)
async def test_a_space_closes_before_its_work_is_due_and_the_registry_has_that_time(tmp_path, kind):
    async with hub_in(tmp_path, running=application, idle_seconds=0.05) as hub:
        await admitted(hub, "acme")
        earliest = time.time() + 3600
        async with hub.space("acme") as acme:
            await plan(acme, kind, 3600)
        with anyio.fail_after(PATIENCE):  # a space that closes in the middle of a reaction is opened once more
            while (due := await due_of(hub, "acme")) <= time.time() + PATIENCE:  # noqa: ASYNC110 - no event tells it
                await anyio.sleep(0.01)
        await until(lambda: not hub.open_spaces)
        assert earliest - 1 <= due <= time.time() + 3600


async def test_closed_spaces_are_opened_for_their_work_also_more_than_fit(tmp_path):
    async with hub_in(tmp_path, running=application, idle_seconds=0.2, open_max=1) as hub:
        for kind in DONE:
            await admitted(hub, kind)
            async with hub.space(kind) as space:
                await plan(space, kind, 1.0)
        for space in await hub.registry.spaces():
            with anyio.fail_after(PATIENCE):
                while await due_of(hub, space.name) is not None:  # noqa: ASYNC110 - nothing but the hub may open it
                    await anyio.sleep(0.05)
            async with Journal.open(space.journal, read_only=True) as journal:
                assert len(await journal.records(types=DONE[space.name]).run_collect()) == 1
                assert await next_work(journal) == inf


async def test_a_closed_space_is_opened_to_delete_an_expired_key(tmp_path):
    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme") as acme:
            await add(acme.node, "session")
            await acme.node.replicator.expire("items", 1.0)
            written = acme.node.held
        with anyio.fail_after(PATIENCE):
            while await due_of(hub, "acme") is not None:  # noqa: ASYNC110 - nothing but the hub may open it
                await anyio.sleep(0.05)
        [space] = await hub.registry.spaces()
        async with Journal.open(space.journal, read_only=True) as journal:
            assert not written.descends(journal.store.vector)


@pytest.mark.parametrize("has_plain_hub_run", [False, True])
async def test_a_journal_that_changed_while_no_hub_ran_is_opened_for_its_timers(tmp_path, has_plain_hub_run):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        await items_at(hub, "acme")
        [space] = await hub.registry.spaces()
    async with Journal.open(space.journal) as journal:
        await Timers(journal, "reminders").set("tea", after=timedelta(0), data="x" * 100_000)
    if has_plain_hub_run:  # it has no application, so it leaves the timer to the next one
        async with hub_in(tmp_path) as hub:
            await items_at(hub, "acme")
    async with hub_in(tmp_path, running=application), Journal.open(space.journal, read_only=True) as journal:
        with anyio.fail_after(PATIENCE):
            assert (await Timers(journal, "reminders").fired().run_first()).data.timer_id == "tea"


async def test_one_folder_has_one_hub(tmp_path, monkeypatch):
    monkeypatch.setattr("replication.spaces.hub.LOCKING_SECONDS", 0.1)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        with pytest.raises(JournalBusyError, match="another hub runs on"):
            async with hub_in(tmp_path):
                pass
        async with device(hub, "acme", "ana", secret) as node:
            assert await items(node, 2) == set()
        with pytest.raises(SpaceError, match="there is no space 'zeta'"):
            await items_at(hub, "zeta")


async def test_a_hub_starts_while_a_command_erases_a_space(tmp_path, monkeypatch):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        await items_at(hub, "acme")
        [space] = await hub.registry.spaces()
    rmtree, is_erasing, may_go_on = shutil.rmtree, threading.Event(), threading.Event()

    def slow_once(*arguments, **named):
        if not is_erasing.is_set():
            is_erasing.set()
            may_go_on.wait(PATIENCE)
        rmtree(*arguments, **named)

    monkeypatch.setattr(shutil, "rmtree", slow_once)
    async with Registry.open(hub.registry.folder.path) as command, anyio.create_task_group() as tasks:
        tasks.start_soon(command.delete_space, "acme")
        try:
            await until(is_erasing.is_set)
            async with hub_in(tmp_path) as hub:
                assert await hub.registry.spaces() == []
                await until(lambda: not space.journal.parent.exists())  # the hub erases the same files
        finally:
            may_go_on.set()


@pytest.mark.parametrize(
    "option",
    [{"open_max": 0}, {"open_max": 1.5}, {"idle_seconds": float("nan")}, {"space_bytes_max": True}, {"running": 1}],
    ids=str,
)
def test_an_invalid_argument_is_named_and_creates_nothing(tmp_path, option):
    with pytest.raises((TypeError, ValueError), match=f"^{next(iter(option))} must be"):
        Hub.open(tmp_path / "hub", **option)
    assert not list(tmp_path.iterdir())
