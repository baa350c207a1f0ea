"""`SharedReads`: a crowd shares reads, but no result that is older than a call, no error and no cancellation."""

from contextlib import suppress

import anyio
import pytest

from calliope.runtime.waking import SharedReads

pytestmark = pytest.mark.anyio


class Disk:
    """Each read returns its own number, once the gate is open."""

    def __init__(self) -> None:
        self.gate = anyio.Event()
        self.read_count = 0
        self.results: list[int] = []
        self.shared = SharedReads[int]()

    async def read(self) -> int:
        number = self.read_count = self.read_count + 1
        await self.gate.wait()
        return number

    async def call(self, scope=None) -> None:
        with scope or anyio.CancelScope():
            self.results.append(await self.shared.latest(self.read))


async def test_callers_that_come_during_a_read_share_the_next_one():
    disk = Disk()
    async with anyio.create_task_group() as tasks:
        for _ in range(50):
            tasks.start_soon(disk.call)
        await anyio.wait_all_tasks_blocked()
        disk.gate.set()
    assert disk.results == [1] + [2] * 49


@pytest.mark.slow
@pytest.mark.parametrize("cancelled_count", [1, 2])
async def test_the_others_go_on_if_the_reader_and_the_next_caller_are_cancelled(cancelled_count):
    disk, scopes = Disk(), [anyio.CancelScope() for _ in range(4)]
    with anyio.fail_after(30):
        async with anyio.create_task_group() as tasks:
            for scope in scopes:
                tasks.start_soon(disk.call, scope)
                await anyio.wait_all_tasks_blocked()
            for scope in scopes[:cancelled_count]:
                scope.cancel()
            await anyio.wait_all_tasks_blocked()
            disk.gate.set()
            await disk.shared.wait_until_idle()
            assert disk.results == [disk.read_count] * (4 - cancelled_count)


@pytest.mark.slow
async def test_after_a_cancelled_read_the_caller_with_the_latest_deadline_reads():
    async def read(number: int) -> None:
        readers.append(number)
        await anyio.sleep_forever()

    async def call(number: int) -> None:
        with scopes[number]:
            await shared.latest(lambda: read(number))

    shared, readers, scopes = SharedReads[None](), [], [anyio.CancelScope() for _ in range(4)]
    async with anyio.create_task_group() as tasks:
        for number in range(4):
            tasks.start_soon(call, number)
            await anyio.wait_all_tasks_blocked()
        scopes[0].cancel()
        await anyio.wait_all_tasks_blocked()
        tasks.cancel_scope.cancel()
    assert readers[:2] == [0, 3]


async def test_each_failed_read_wakes_only_one_caller(monkeypatch):
    async def fail() -> None:
        failures.append(1)
        await anyio.lowlevel.checkpoint()
        raise OSError

    async def call() -> None:
        with suppress(OSError):
            await shared.latest(fail)

    shared, failures, waits = SharedReads[None](), [], []
    wait = shared._wait
    monkeypatch.setattr(shared, "_wait", lambda: waits.append(1) or wait())
    async with anyio.create_task_group() as tasks:
        for _ in range(50):
            tasks.start_soon(call)
    assert len(failures) == 50
    assert len(waits) < 50
