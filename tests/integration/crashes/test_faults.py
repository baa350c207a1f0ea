"""Each call that changes a file fails once. Callers get an error, the journal still works, and no event is repeated."""

import os
import shutil
from collections.abc import Callable, Sequence
from itertools import count
from pathlib import Path
from random import Random

import pytest

from calliope import Journal
from calliope.errors import JournalError, StorageError, StorageFullError
from calliope.stores.sqlite import connection as sqlite_connection
from calliope.verification import verify_journal
from tests.helpers.scale import FULL
from tests.integration.crashes.faulty_file_layer import NO_FAULT, Fault, FaultyFileLayer, FileCall, fail_io, fill_disk
from tests.integration.crashes.power_cut import Disk, write_files
from tests.integration.journals.journal_workload import Acknowledgement, check, event_id, persist, work

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

CALLERS = 4
ATTEMPTS_MAX = 20

Strike = Callable[[Callable[[], None]], None]


@pytest.fixture(autouse=True)
def _frequent_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite_connection, "CHECKPOINT_PAGES", 8)


class PersistentCallers:
    """Callers that repeat failed requests if this is safe: if nothing was written, or with an event id."""

    def __init__(self, layer: FaultyFileLayer, path: Path) -> None:
        self._layer = layer
        self._path = path
        self.acknowledged: list[Acknowledgement] = []
        self.errors: list[JournalError] = []

    async def work(self, requests: int) -> None:
        """Persist, close the journal, and open it again without faults to check it."""
        async with self._layer.journal(self._path) as journal:
            await work(journal, 0, CALLERS, range(requests), self._acknowledge, self._persist)
        self._layer.fault = NO_FAULT
        async with self._layer.journal(self._path) as journal:
            await check(journal, self.acknowledged)
        assert verify_journal(self._path).damages == []

    def _acknowledge(self, done: Acknowledgement | None) -> None:
        if done is not None:
            self.acknowledged.append(done)
            self._layer.acknowledge(self._path)

    async def _persist(self, journal: Journal, run: int, caller: int, request: int) -> Acknowledgement | None:
        for _ in range(ATTEMPTS_MAX):
            try:
                return await persist(journal, run, caller, request)
            except StorageFullError as error:
                self.errors.append(error)
            except StorageError as error:
                self.errors.append(error)
                if event_id(run, caller, request) is None:
                    return None
        raise AssertionError(f"{ATTEMPTS_MAX} attempts failed: {self.errors}")


class FailedRuns:
    """Runs the callers again and again, each time on a copy of one empty journal; another test covers its creation.

    All runs share a layer, because apsw never frees a layer that another one is stacked on, nor its recorded calls.
    """

    def __init__(self, empty: Path) -> None:
        self.layer = FaultyFileLayer()
        self._empty = empty
        self._creation: list[FileCall] = []

    async def create(self) -> None:
        os.mkdir(self._empty)
        async with self.layer.journal(self._empty / "journal.db"):
            pass
        self._creation = self.layer.calls

    async def run(self, folder: Path, requests: int, fault: Fault) -> PersistentCallers:
        shutil.copytree(self._empty, folder, copy_function=shutil.copyfile)
        self.layer.calls, self.layer.fault = list(self._creation), fault
        callers = PersistentCallers(self.layer, folder / "journal.db")
        await callers.work(requests)
        return callers


async def cut_power_behind_the_fault(
    folder: Path, calls: Sequence[FileCall], acknowledged: Sequence[Acknowledgement], cuts: int
) -> None:
    """Cut the power at some moments after a failed sync; everything acknowledged by then must be there."""
    struck = next((number for number, call in enumerate(calls) if call.kind == "failed sync"), len(calls))
    chance = Random(struck)
    disk, done = Disk(), 0
    for number in sorted(chance.sample(range(struck, len(calls)), min(cuts, len(calls) - struck))):
        for call in calls[done : number + 1]:
            disk.carry_out(call)
        done = number + 1
        cut = folder / f"cut-{number}"
        os.mkdir(cut)
        write_files(cut, disk.after_power_cut(chance))
        acknowledgements = sum(call.kind == "acknowledge" for call in calls[: number + 1])
        async with Journal.open(cut / "journal.db") as journal:
            await check(journal, acknowledged[:acknowledgements])


async def fail_everywhere(folder: Path, requests: int, step: int, strike: Strike, times: int, cuts: int) -> None:
    """Run again and again. In each run the next `step`-th call fails, together with further ones as `times` says."""
    told = 0
    runs = FailedRuns(folder / "empty")
    await runs.create()
    for at in count(1, step):
        fault = Fault(at, strike, times, concerns=lambda call: strike is fail_io or call.kind == "write")
        callers = await runs.run(folder / str(at), requests, fault)
        told += bool(callers.errors)
        if not fault.struck:
            break
        await cut_power_behind_the_fault(folder / str(at), runs.layer.calls, callers.acknowledged, cuts)
        shutil.rmtree(folder / str(at))
    print(f"{at // step} of {at} calls failed, callers were told of {told}")
    assert told


@pytest.mark.parametrize("times", [1, 4])
@pytest.mark.parametrize("strike", [fail_io, fill_disk])
async def test_a_failed_call_loses_and_doubles_nothing(folder_in_memory: Path, strike: Strike, times: int) -> None:
    await fail_everywhere(folder_in_memory, requests=6, step=7, strike=strike, times=times, cuts=2)


@pytest.mark.soak
@pytest.mark.parametrize("times", [1, 4])
@pytest.mark.parametrize("strike", [fail_io, fill_disk])
@pytest.mark.release_check(sample=1)
async def test_each_call_of_a_long_run_may_fail(folder_in_memory: Path, strike: Strike, times: int) -> None:
    await fail_everywhere(folder_in_memory, requests=48, step=1 if FULL else 9, strike=strike, times=times, cuts=2)


async def test_a_log_whose_sync_failed_is_written_again_before_the_next_sync(folder_in_memory: Path) -> None:
    """With relaxed durability, only a checkpoint syncs the log, and the system considers failed writes as written."""
    layer = FaultyFileLayer()
    log = "journal.db-wal"
    async with layer.journal(folder_in_memory / "journal.db", "relaxed") as journal:
        # The first sync is that of the log's header, the second one begins a checkpoint.
        layer.fault = Fault(2, fail_io, concerns=lambda call: call.kind == "sync" and call.file == log)
        for request in range(20):
            await persist(journal, 0, 0, request)
    calls = [call for call in layer.calls if call.file == log]
    failed = [call.kind for call in calls].index("failed sync")
    before, after = calls[:failed], calls[failed + 1 :]
    synced = [call.kind for call in after].index("sync")
    written = {place for call in before for place in range(call.offset, call.offset + len(call.data))}
    again = {place for call in after[:synced] for place in range(call.offset, call.offset + len(call.data))}
    assert written
    assert written <= again
