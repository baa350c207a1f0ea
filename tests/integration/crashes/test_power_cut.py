"""Cut the power at every call that changes a file: acknowledged writes survive, and no write is partial."""

import os
import shutil
from pathlib import Path
from random import Random

import pytest

from calliope import Journal, RecordedEvent
from calliope.verification import verify_journal
from tests.integration.crashes.faulty_file_layer import FaultyFileLayer, FileCall
from tests.integration.crashes.power_cut import Disk, write_files
from tests.integration.journals.journal_workload import (
    Acknowledgement,
    Step,
    check_acknowledged,
    checked_log,
    persist,
    work,
)

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def recorded_run(folder: Path, requests: int) -> tuple[list[FileCall], list[Acknowledgement]]:
    """Let eight callers persist, open the journal twice, and return all calls that changed the files."""
    layer = FaultyFileLayer()
    path = folder / "journal.db"
    acknowledged: list[Acknowledgement] = []

    def acknowledge(done: Acknowledgement) -> None:
        acknowledged.append(done)
        layer.acknowledge(path)

    for run in range(2):
        async with layer.journal(path) as journal:
            await work(journal, run, 8, range(requests), acknowledge, persist)
    return layer.calls, acknowledged


async def recovered(folder: Path, contents: dict[str, bytes]) -> list[RecordedEvent[Step]]:
    """Open the files that a power cut left, check the journal, and return its events."""
    os.mkdir(folder)
    write_files(folder, contents)
    async with Journal.open(folder / "journal.db") as journal:
        log = await checked_log(journal, [])
    assert verify_journal(folder / "journal.db").damages == []
    shutil.rmtree(folder)
    return log


async def cut_everywhere(folder: Path, requests: int, step: int, cuts: int) -> None:
    """Cut the power before every `step`-th call, each time in several ways, and check the journal."""
    source = folder / "source"
    source.mkdir()
    calls, acknowledged = await recorded_run(source, requests)
    chance = Random(requests)
    disk = Disk()
    acknowledgements = checked = opened = 0
    logs: dict[frozenset[tuple[str, bytes]], list[RecordedEvent[Step]]] = {}  # many cuts leave exactly the same files
    for number, call in enumerate(calls):
        if number % step == 0 or call.kind == "sync":
            for way in range(cuts):
                contents = disk.after_power_cut(chance if way else None)
                files = frozenset(contents.items())
                if files not in logs:
                    logs[files] = await recovered(folder / f"{number}-{way}", contents)
                    opened += 1
                check_acknowledged(logs[files], acknowledged[:acknowledgements])
                checked += 1
        disk.carry_out(call)
        acknowledgements += call.kind == "acknowledge"
        if call.kind == "sync":
            logs.clear()
    print(f"{len(calls)} calls, {len(acknowledged)} acknowledgements, {checked} power cuts, {opened} different ones")


async def test_acknowledged_events_survive_a_power_cut(folder_in_memory: Path) -> None:
    await cut_everywhere(folder_in_memory, requests=4, step=10, cuts=3)


@pytest.mark.soak
@pytest.mark.release_check
async def test_acknowledged_events_survive_a_power_cut_at_every_call(folder_in_memory: Path) -> None:
    await cut_everywhere(folder_in_memory, requests=12, step=1, cuts=3)
