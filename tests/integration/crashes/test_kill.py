"""A process that persists is killed at random moments. All acknowledged events are there, and none only in part."""

import threading
import time
from collections.abc import Iterable
from pathlib import Path
from random import Random

import pytest

from calliope import Journal
from calliope.verification import verify_journal
from tests.helpers.forking import ForkServer
from tests.integration.journals.journal_workload import Acknowledgement, check

WORKLOAD = "tests.integration.journals.journal_workload"


def killed_run(workload: ForkServer, path: Path, run: int, seconds: float) -> list[Acknowledgement]:
    """Let a process persist, kill it some time after its first acknowledgement, and return the acknowledgements."""
    with workload.start(path, "--run", run) as process:
        lines = [process.stdout.readline()]
        time.sleep(seconds)
        process.kill()
        lines += process.stdout.readlines()
    assert process.returncode == -9
    return acknowledgements_in(lines)


def acknowledgements_in(lines: Iterable[str]) -> list[Acknowledgement]:
    return [Acknowledgement(*map(int, line.split())) for line in lines if line.endswith("\n")]


def one_of_two_killed_repeatedly(path: Path, kills: int) -> list[Acknowledgement]:
    """Let a process persist while others do the same and are killed; return its acknowledgements."""
    chance = Random(kills)
    acknowledged: list[Acknowledgement] = []
    with ForkServer(WORKLOAD) as workload, workload.start(path, "--run", kills) as survivor:
        lines = [survivor.stdout.readline()]
        reader = threading.Thread(target=lambda: lines.extend(survivor.stdout))
        reader.start()  # otherwise it would block on a full pipe
        for run in range(kills):
            acknowledged += killed_run(workload, path, run, chance.uniform(0, 0.2))
        survivor.kill()
        reader.join()
    assert survivor.returncode == -9
    return acknowledged + acknowledgements_in(lines)


async def survived(path: Path, kills: int) -> None:
    acknowledged = one_of_two_killed_repeatedly(path, kills)
    assert len({done.run for done in acknowledged}) == kills + 1
    async with Journal.open(path) as journal:
        await check(journal, acknowledged)
    assert verify_journal(path).damages == []
    print(f"{kills} kills beside a survivor, {len(acknowledged)} acknowledged requests, none lost")


async def killed_repeatedly(path: Path, kills: int) -> None:
    chance = Random(kills)
    acknowledged: list[Acknowledgement] = []
    with ForkServer(WORKLOAD) as workload:
        for run in range(kills):
            acknowledged += killed_run(workload, path, run, chance.uniform(0, 0.1))
            assert verify_journal(path).damages == []
            async with Journal.open(path) as journal:
                assert await check(journal, acknowledged) >= len(acknowledged)
    assert verify_journal(path).damages == []
    print(f"{kills} kills, {len(acknowledged)} acknowledged requests, none lost")


@pytest.mark.event_loops("asyncio")
@pytest.mark.anyio
async def test_acknowledged_events_survive_sigkill(tmp_path: Path) -> None:
    await killed_repeatedly(tmp_path / "journal.db", 3)


@pytest.mark.event_loops("asyncio")
@pytest.mark.anyio
async def test_a_process_continues_when_another_one_with_the_same_journal_is_killed(tmp_path: Path) -> None:
    await survived(tmp_path / "journal.db", 2)


@pytest.mark.soak
@pytest.mark.event_loops("asyncio")
@pytest.mark.anyio
async def test_a_process_continues_when_thirty_others_with_the_same_journal_are_killed(tmp_path: Path) -> None:
    await survived(tmp_path / "journal.db", 30)


@pytest.mark.soak(seconds=35)
@pytest.mark.event_loops("asyncio")
@pytest.mark.anyio
@pytest.mark.release_check
async def test_acknowledged_events_survive_fifty_sigkills_of_one_journal(tmp_path: Path) -> None:
    await killed_repeatedly(tmp_path / "journal.db", 50)
