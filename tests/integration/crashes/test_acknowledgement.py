"""Acknowledgements are sent only after the sync: counted in SQLite's file layer, and with strace."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Literal

import pytest

from calliope.stores.sqlite import Durability
from calliope.stores.sqlite import connection as sqlite_connection
from tests.integration.crashes.faulty_file_layer import FaultyFileLayer
from tests.integration.crashes.system_calls import has_strace, traced
from tests.integration.journals.journal_workload import persist

REQUESTS = 60

Call = Literal["write", "sync", "acknowledge"]


def unsynced_acknowledgements(calls: Iterable[Call]) -> tuple[int, int]:
    """Return the number of acknowledgements, and of those that came before the sync of a write."""
    acknowledged = early = 0
    written, synced = False, False
    for call in calls:
        if call == "write":
            written, synced = True, False
        elif call == "sync":
            synced = True
        else:
            acknowledged += 1
            early += not (written and synced)
            written = synced = False
    return acknowledged, early


async def calls_in_the_file_layer(path: Path, durability: Durability = "full") -> list[Call]:
    """Let one caller persist; return the calls on the log, with the acknowledgements."""
    layer = FaultyFileLayer()
    async with layer.journal(path, durability) as journal:
        for request in range(REQUESTS):
            await persist(journal, 0, 0, request)
            layer.acknowledge(path)
    calls: list[Call] = []
    for call in layer.calls:
        if call.kind == "acknowledge" or (call.file.endswith("-wal") and call.kind in ("write", "sync")):
            calls.append(call.kind)  # type: ignore[arg-type] # it is one of the three
    return calls


def calls_by_strace(folder: Path) -> list[Call]:
    """Return the system calls on the log of a process with one caller."""
    program = ["tests.integration.journals.journal_workload", str(folder / "journal.db")]
    program += ["--callers", "1", "--requests", str(REQUESTS)]
    calls: list[Call] = []
    for call in traced("pwrite64,write,fsync,fdatasync", folder / "trace", *program):
        if re.search(r'\bwrite\(1<[^>]*>, "0 0 \d+ ', call):
            calls.append("acknowledge")
        elif re.search(r"\bpwrite64\(\d+<[^>]*-wal>", call):
            calls.append("write")
        elif re.search(r"\bf(data)?sync\(\d+<[^>]*-wal>.*= 0", call):
            calls.append("sync")
    return calls


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_each_acknowledgement_follows_the_sync_of_its_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite_connection, "CHECKPOINT_PAGES", 40)
    calls = await calls_in_the_file_layer(tmp_path / "journal.db")
    assert unsynced_acknowledgements(calls) == (REQUESTS, 0)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_check_detects_unsynced_acknowledgements_under_relaxed_durability(tmp_path: Path) -> None:
    calls = await calls_in_the_file_layer(tmp_path / "journal.db", "relaxed")
    assert unsynced_acknowledgements(calls) == (REQUESTS, REQUESTS)


@pytest.mark.soak
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_each_acknowledgement_follows_its_sync_at_the_system_call_level(tmp_path: Path) -> None:
    if has_strace():
        calls = calls_by_strace(tmp_path)
    else:
        print("strace does not work here: counted in SQLite's file layer instead")
        calls = await calls_in_the_file_layer(tmp_path / "counted.db")
    acknowledged, early = unsynced_acknowledgements(calls)
    assert (acknowledged, early) == (REQUESTS, 0)
    print(f"{acknowledged} acknowledgements, {calls.count('sync')} syncs, {calls.count('write')} writes")
