"""A log reads the same before, while and after its entries move, wherever the move is interrupted."""

from itertools import count
from random import Random

import pytest

from calliope.errors import ArchiveError, StorageError
from calliope.retention import remover
from calliope.retention.replicated import mover, segments
from calliope.stores.record import encode_plain
from calliope.stores.versioned import Item, Versioned, log_entry
from crdts import VersionVector
from tests.unit.retention.journals import Site, read
from tests.unit.retention.replicas import entries_in, log_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    monkeypatch.setattr(mover, "SEGMENT_BYTES", 150)
    monkeypatch.setattr(segments, "PIECE_BYTES", 100)
    monkeypatch.setattr(remover, "STEP_RECORDS", 12)


def history(chance: Random, length: int) -> list:
    """Return entries of three logs, with operations or with events of several streams."""
    entries, numbers = [], {}
    for _ in range(length):
        writer, kind, changes = chance.choice("xyz"), chance.choice(["events", "events", "operations"]), []
        for stream_id in chance.choices(["s1", "s2", "s3"], k=chance.randint(1, 2)):
            items = (Item("Counted", 1, encode_plain(chance.randrange(100))),) * chance.randint(1, 2)
            counter = numbers.get((writer, kind, stream_id), 0)
            numbers[writer, kind, stream_id] = counter + len(items)
            changes.append(Versioned(stream_id, writer, counter + 1, {}, 0, None, (), {}, items))
        numbers[writer] = numbers.get(writer, 0) + 1
        entries.append(log_entry(f"{writer}~1", numbers[writer], kind, changes))
    return entries


def vector_of(entries) -> VersionVector:
    return VersionVector({entry.log_id: entry.number for entry in entries})


async def start(journal, held):
    """Give a journal what its node gives it."""
    log = await log_of(journal)
    journal.reader.log_mover = mover.LogMover(journal.store, log, lambda: vector_of(held))
    return log


async def moved_in_any_order(journal, seed: int) -> None:
    chance = Random(seed)
    entries = history(chance, 40)
    await journal.store.receive(entries)
    records = await read(journal)
    for held in sorted(chance.sample(range(10, 41), 4)):
        log = await start(journal, entries[:held])
        await journal.archive(prefix=chance.choice(["s", "s1", "s2"]))
        assert set(entries[held:]) <= set(await entries_in(journal.store))
        assert await read(journal) == records
        for _ in range(5):
            have = vector_of([entry for entry in entries[: chance.randrange(41)] if chance.random() < 0.5])
            lacking = [entry for entry in entries if entry.number > have[entry.log_id]]
            assert await entries_in(log, have, chance.choice([1, 200, 10_000])) == lacking
    assert log.archived.through


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
async def test_a_peer_gets_exactly_what_it_lacks_in_the_original_order(whole, seed):
    await moved_in_any_order(whole, seed)


async def interrupted(entries, fatal: int):
    """Return how many writes archiving made, and the entries that stay after it was repeated."""
    site, writes = Site(), count()

    async def before_write(what):
        assert await entries_in(log, bytes_max=10_000) == entries
        if next(writes) >= fatal >= 0:
            raise StorageError("interrupted")

    async with site.whole() as journal:
        await site.store.receive(entries)
        log, records = await start(journal, entries), await read(journal)
        site.before_write = before_write
        if fatal >= 0:
            with pytest.raises(StorageError):
                await journal.archive(prefix="s")
    fatal = -1
    async with site.whole() as journal:
        log = await start(journal, entries)
        assert await read(journal) == records
        await journal.archive(prefix="s")
        assert (await entries_in(log), await read(journal)) == (entries, records)
    async with site.bare() as journal:
        assert len(await read(journal, skip_removed=True)) == 3
    return next(writes), await entries_in(site.store)


@pytest.mark.slow
async def test_an_interruption_at_any_write_loses_nothing_and_the_next_call_completes_the_work():
    entries = history(Random(1), 14)
    write_count, left = await interrupted(entries, -1)
    for fatal in range(write_count):
        assert (await interrupted(entries, fatal))[1] == left


async def test_a_reader_misses_no_entry_that_moves_while_it_reads(site, whole):
    entries = history(Random(1), 14)
    await site.store.receive(entries)
    log = await start(whole, entries)

    async def overtaken(**options):
        del site.store.read_log
        await whole.archive(prefix="s")
        return await site.store.read_log(**options)

    site.store.read_log = overtaken
    assert await entries_in(log) == entries


@pytest.mark.parametrize("lost", [0, 1, -1])
async def test_a_lost_segment_is_an_error_and_not_a_gap(site, whole, lost):
    entries = history(Random(1), 14)
    await site.store.receive(entries)
    log = await start(whole, entries)
    await whole.archive(prefix="s")
    found = await site.archive.streams(prefix="calliope:archive:log:", after="", limit=100)
    await site.archive.receive(entries)  # a store keeps the stream with its newest event
    await site.archive.delete_stream(found[lost].stream_id)
    with pytest.raises(ArchiveError, match="lacks the log entries after"):
        await entries_in(log)


async def test_entries_stay_if_the_archive_has_others_in_their_place(site, whole):
    entries, others = history(Random(1), 14), history(Random(2), 14)
    await site.store.receive(entries)
    await start(whole, entries[:5])
    await whole.archive(prefix="s")
    log, left = await start(whole, entries), await entries_in(site.store)
    await log.segments().add(segments.Segment(log.archived.through, 14, {}, list(enumerate(others, 1))), 0)
    with pytest.raises(ArchiveError, match="other entries than the journal"):
        await whole.archive(prefix="s")
    assert (await entries_in(site.store), await entries_in(log)) == (left, entries)
