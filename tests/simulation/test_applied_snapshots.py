"""While a snapshot is applied, no call sees an effect without its cause, and no call waits without a reason."""

from contextlib import asynccontextmanager
from dataclasses import dataclass

import anyio
import pytest

from calliope import JournalBusyError, JournalClosedError, StorageFullError
from calliope.stores.memory import MemoryStore
from crdts import LWWRegister
from replication.keys.machinery import KeyMachinery
from replication.records import Records
from tests.simulation.node_stories import copy_of
from tests.simulation.regions import Noted, assign, in_regions, stream_of, value_of

pytestmark = pytest.mark.slow


class Disk:
    """Lets the first part of a snapshot through. It holds up or refuses the later ones until it is released."""

    def __init__(self, monkeypatch):
        self.error, self.is_released, self.has_first_part = None, False, False
        merge = KeyMachinery.merge_states

        async def merge_states(*arguments, **options):
            while self.has_first_part and not self.is_released:
                if self.error:
                    raise self.error
                await anyio.sleep(0.1)
            await merge(*arguments, **options)
            self.has_first_part = True

        monkeypatch.setattr(KeyMachinery, "merge_states", merge_states)


@pytest.fixture
def disk(monkeypatch):
    return Disk(monkeypatch)


async def office(regions):
    """Write a cause that a snapshot sends last, and then its effect, which it sends first."""
    node = await regions.node("eu-1")
    await stream_of(node, "orders").persist(Noted(b"ordered"))
    await assign(node, "z-question", "asked")
    await assign(node, "a-reply", "answered")
    await regions.fill(node, 400_000)


@asynccontextmanager
async def half_applied(regions, disk, **options):
    async with regions.opening("us-1", "eu-1", **options) as node:
        while not disk.has_first_part:  # noqa: ASYNC110 - the time is virtual
            await anyio.sleep(0.1)
        yield node


async def by_update(node):
    seen = []
    await node.replicator.update("a-reply", LWWRegister, lambda reply: seen.append(reply.value), timeout=60)
    return seen == ["answered"]


async def by_wait(node):
    return await node.replicator.wait_until("a-reply", lambda reply: reply.value == "answered", 60) is not None


async def by_names(node):
    return await node.replicator.keys().take(1).run_collect() == ["a-reply"]


async def by_get(node):
    return await value_of(node, "a-reply", timeout=60) == "answered"


@pytest.mark.parametrize("sees_reply", [by_get, by_update, by_wait, by_names])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_call_sees_an_effect_only_with_its_causes(disk, sees_reply, restarts):
    async def release_soon():
        await anyio.sleep(3)
        disk.is_released = True

    async def script(regions):
        await office(regions)
        store = MemoryStore()
        if restarts:
            async with half_applied(regions, disk, store=store):
                killed = copy_of(store)
            store = killed
        async with half_applied(regions, disk, store=store) as node, anyio.create_task_group() as tasks:
            tasks.start_soon(release_soon)
            assert await sees_reply(node)
            assert len(await stream_of(node, "orders").query().run_collect()) == 1
            assert await value_of(node, "z-question") == "asked"

    in_regions(script)


CALLS = {
    "get": lambda node: value_of(node, "a-reply", timeout=1),
    "find": lambda node: node.replicator.find("a-reply", timeout=1),
    "update": lambda node: assign(node, "a-reply", "overwritten", timeout=1),
    "delete": lambda node: node.replicator.delete("a-reply", timeout=1),
}


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("error", [JournalBusyError, StorageFullError])
def test_a_call_ends_at_its_timeout_or_with_the_error_of_the_store_and_writes_nothing(disk, call, error):
    async def script(regions):
        await office(regions)
        disk.error = StorageFullError("the disk is full") if error is StorageFullError else None
        async with half_applied(regions, disk) as node:
            with anyio.fail_after(1.1), pytest.raises(error):
                await CALLS[call](node)
            disk.is_released = True
            await node.sync(60)
            assert await value_of(node, "a-reply") == "answered"

    in_regions(script)


def test_closing_the_node_ends_a_call_that_waits(disk):
    async def wait(node):
        with pytest.raises(JournalClosedError):
            await node.replicator.expire("a-reply", 60)

    async def script(regions):
        await office(regions)
        async with anyio.create_task_group() as tasks, half_applied(regions, disk) as node:
            tasks.start_soon(wait, node)
            await anyio.sleep(1)

    in_regions(script)


@dataclass
class Job:
    state: str


async def edit(jobs, timeout):
    async with jobs.edit("roof", timeout=timeout) as job:
        job.state = "done"


RECORD_CALLS = {
    "get": (lambda jobs: jobs.get("roof"), "open"),
    "replace": (lambda jobs: jobs.replace("roof", Job("done"), was=Job("open")), "done"),
    "edit": (lambda jobs: edit(jobs, 60), "done"),
}


@pytest.mark.parametrize("name", RECORD_CALLS)
def test_a_call_of_records_waits_for_a_long_snapshot_unless_its_own_timeout_ends(disk, name, tmp_path):
    async def release_late():
        await anyio.sleep(30)
        disk.is_released = True

    async def script(regions):
        source = await regions.node("eu-1")
        async with Records.open(source, tmp_path / "eu.index") as records:
            await (await records.collection("jobs", Job)).insert(Job("open"), id="roof")
        await regions.fill(source, 400_000)
        async with (
            half_applied(regions, disk) as node,
            Records.open(node, tmp_path / "us.index") as records,
            anyio.create_task_group() as tasks,
        ):
            jobs = await records.collection("jobs", Job)
            with anyio.fail_after(1.1), pytest.raises(JournalBusyError):
                await edit(jobs, 1)
            tasks.start_soon(release_late)
            call, state = RECORD_CALLS[name]
            await call(jobs)
            assert await jobs.get("roof") == Job(state)

    in_regions(script)
