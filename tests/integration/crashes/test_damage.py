"""Damaged files: all damage is reported or harmless; a reader never gets other data than was written."""

import shutil
import warnings
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from calliope import Journal
from calliope.errors import CorruptJournalError, JournalFormatError
from calliope.streams.snapshots import UnreadableSnapshotWarning
from calliope.testing.log_entries import whole_log
from calliope.verification import verify_journal
from tests.integration.crashes.damaging import Source, contents, damaged_copy, replies, sources
from tests.integration.journals import long_versions_workload
from tests.integration.journals.journal_workload import Step

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def outcome(source: Source, path: Path) -> str:
    """Open a damaged journal, read it and write to it; return how the damage was reported."""
    place = "opening"
    try:
        async with Journal.open(path) as journal:
            place = "reading"
            found = await contents(journal)
            place = "writing"
            written = await replies(journal, source.contents)
    except (CorruptJournalError, JournalFormatError, UnreadableSnapshotWarning) as error:
        return f"reported on {place}: {type(error).__name__}"
    if found == source.contents and written == source.replies:
        return "harmless"
    differing = [key for key, value in source.contents.items() if found[key] != value]
    return f"SILENT: {differing or 'replies'}"


async def damage(folder: Path, times: int) -> None:
    journals = await sources(folder)
    chance = Random(times)
    classes: Counter[str] = Counter()
    outcomes: dict[tuple[str, str], str] = {}
    silent = []
    for number in range(times):
        source = journals[number % len(journals)]
        copy = folder / str(number)
        done = damaged_copy(source, copy, chance)
        if (source.name, done) not in outcomes:  # some damages, such as an empty file, are drawn again and again
            with warnings.catch_warnings():
                warnings.simplefilter("error")
                outcomes[source.name, done] = await outcome(source, copy / "journal.db")
        shown = outcomes[source.name, done]
        shutil.rmtree(copy)
        classes[f"{done.split()[0]:9} {done.split()[1]:5} {shown.split(' [')[0]}"] += 1
        if shown.startswith("SILENT"):
            silent.append(f"{number}: {source.name}: {done}: {shown}")
    for name, count in sorted(classes.items()):
        print(f"{count:5} {name}")
    assert not silent, "\n".join(silent)


async def test_damage_is_reported_or_harmless(folder_in_memory: Path) -> None:
    await damage(folder_in_memory, 100)


async def with_long_versions(path: Path) -> dict[str, object]:
    """Return the records and the log, and the version of a further event, which needs the rows of all writers."""
    async with Journal.open(path) as journal:
        stream = long_versions_workload.handle(journal, "reader", follows="journal")
        records = [record._record for record in await stream.records().run_collect()]
        log = await whole_log(journal.store)
        stream = long_versions_workload.handle(journal, "newcomer", follows="journal")
        return {"records": records, "log": log, "next": (await stream.persist(Step(9, 9, 9, 0, 1))).version}


async def test_damage_of_bases_is_reported_or_harmless(folder_in_memory: Path) -> None:
    kept, read = folder_in_memory / "kept", folder_in_memory / "read"
    kept.mkdir()
    async with Journal.open(kept / "journal.db") as journal:
        for request in range(8):
            for caller in range(4):
                await long_versions_workload.persist(journal, 0, caller, request)
    shutil.copytree(kept, read)
    source = Source("long versions", kept, await with_long_versions(read / "journal.db"), [])
    chance, reported = Random(1), 0
    for number in range(100):
        path = folder_in_memory / str(number) / "journal.db"
        done = damaged_copy(source, path.parent, chance)
        is_verified = not verify_journal(path).damages
        try:
            assert await with_long_versions(path) == source.contents, done
        except CorruptJournalError, JournalFormatError:
            assert not is_verified, done
            reported += 1
        shutil.rmtree(path.parent)
    assert reported > 20


@pytest.mark.soak(seconds=60)
@pytest.mark.release_check
async def test_two_thousand_damages_are_reported_or_harmless(folder_in_memory: Path) -> None:
    await damage(folder_in_memory, 2_000)
