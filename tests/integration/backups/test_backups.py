"""Backups and exact copies on all stores: while others remove events, after interruptions, and with wrong arguments."""

import shutil
import tarfile
from pathlib import Path

import anyio
import pytest

from calliope import ArchiveError, CorruptJournalError, Journal, JournalFormatError, UntypedEvent
from calliope.copying import CopyError, CopyRefusedError, back_up, backup, copy_journal, restore, walking
from calliope.stores.nats import restorer
from calliope.testing.everything import everything
from calliope.testing.removal_contract import LEFT
from calliope.verification import verify_journal
from tests.helpers.samples import for_each_sample
from tests.integration.backups.shop import NOTED, buy, check_continues, contents, fill

pytestmark = pytest.mark.anyio

STORES = ("sqlite", "postgres", "nats")


class CutOffError(Exception):
    pass


def cut_off_at(stage):
    def tell(progress):
        if progress.stage == stage:
            raise CutOffError

    return tell


@pytest.mark.parametrize(("one", "other"), [("sqlite", "postgres"), ("nats", "sqlite"), ("nats", "nats")])
async def test_copies_of_a_journal_and_its_archive_continue_it(new_url, one, other, monkeypatch):
    monkeypatch.setattr(walking, "PAGE_RECORDS", 3)
    sources, targets = [new_url(one), new_url(one)], [new_url(other), new_url(other)]
    await fill(*sources)
    for source_url, target_url in zip(sources, targets, strict=True):
        async with Journal.open(source_url, read_only=True) as source:
            async with Journal.open(target_url) as target:
                with pytest.raises(CutOffError):
                    await copy_journal(source, target, on_progress=cut_off_at("events"))
            async with Journal.open(target_url) as target:
                summary = await copy_journal(source, target)
                assert (summary.same_positions, summary.snapshots_left_out, summary.known > 0) == (True, 0, True)
    assert await contents(*targets) == await contents(*sources)
    await check_continues(*targets)
    if other == "sqlite":
        assert [verify_journal(Path(url)).damages for url in targets] == [[], []]


@pytest.mark.parametrize("store", STORES)
async def test_requests_that_share_or_fill_messages_of_nats_stay_requests(new_url, store, tmp_path):
    source, restored = new_url("nats"), new_url(store)
    sizes = {"first": 2, "second": 1, "third": 3, "large": 4_500, "last": 1}
    async with Journal.open(source) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        async with anyio.create_task_group() as group:
            for name, size in sizes.items():
                group.start_soon(lambda name=name, size=size: stream.persist([NOTED] * size, event_id=name))
        replies = [(await stream.persist(NOTED, event_id=name)).records for name in sizes]
    await back_up(source, tmp_path / "saved")
    await restore(tmp_path / "saved", restored)
    async with Journal.open(restored) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        assert [(await stream.persist(NOTED, event_id=name)).records for name in sizes] == replies
        assert (await stream.persist(NOTED)).sequence_number == sum(sizes.values()) + 1
    assert not verify_journal(tmp_path / "saved/journal.db").damages


async def numbers_in(journal):
    """Return the sequence numbers of each stream, including the archived ones."""
    found = {}
    async for record in journal.records(prefix="s", event_type=UntypedEvent):
        found.setdefault(record.stream_id, []).append(record.sequence_number)
    return found


@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize("moment", ["freeze", "save"])
async def test_removals_between_journal_and_archive_leave_no_half_stream(new_url, store, moment, tmp_path, monkeypatch):
    url, archive, calls = new_url(store), new_url(store), []
    async with Journal.open(url, archive=archive) as journal:
        for stream_id in ["s1", "s2", "s3"] * 3:
            await journal.event_stream(stream_id, UntypedEvent).persist(NOTED)
        await journal.archive(stream_id="s1")
        original = getattr(backup._Part, moment)

        async def then_remove(*arguments):
            await original(*arguments)
            calls.append(moment)
            if len(calls) == 1:
                await journal.delete_stream("s1")
                await journal.archive(stream_id="s2")
                await journal.archive(stream_id="s3", whole_streams=True)

        monkeypatch.setattr(backup._Part, moment, then_remove)
        await back_up(url, tmp_path / "saved", archive=archive)
    kept = ["s1"] if moment == "save" and store != "nats" else []
    async with Journal.open(tmp_path / "saved/journal.db", archive=tmp_path / "saved/archive.db") as saved:
        assert await numbers_in(saved) == {stream_id: [1, 2, 3] for stream_id in [*kept, "s2", "s3"]}


async def test_a_backup_through_a_pooler_shows_the_moment_of_its_start(new_url, tmp_path, monkeypatch):
    store = "pooled"
    sources, targets, save = (new_url(store), new_url(store)), (new_url(store), new_url(store)), backup._Part.save
    await fill(*sources)
    before = await contents(*sources)
    async with Journal.open(sources[0], archive=sources[1]) as journal:

        async def change_first(*arguments):
            await buy(journal, "late")
            await journal.delete_stream("sensor")
            await save(*arguments)

        monkeypatch.setattr(backup._Part, "save", change_first)
        await back_up(sources[0], tmp_path / "saved", archive=sources[1])
    await restore(tmp_path / "saved", targets[0], archive=targets[1])
    assert await contents(*targets) == before


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
async def test_backups_are_whole_while_a_program_writes_and_archives(new_url, store, tmp_path):
    url, archive, written = new_url(store), new_url(store), 0

    async def work(journal):
        nonlocal written
        while True:
            await journal.event_stream(f"s{written // 3}", UntypedEvent).persist(NOTED)
            written += 1
            await journal.archive(prefix="s", whole_streams=written % 3 == 0)

    async with Journal.open(url, archive=archive) as journal, anyio.create_task_group() as group:
        group.start_soon(work, journal)
        for folder in (tmp_path / f"saved-{n}" for n in range(4)):
            acknowledged = written
            await back_up(url, folder, archive=archive)
            async with Journal.open(folder / "journal.db", archive=folder / "archive.db", read_only=True) as saved:
                numbers = [number for each in (await numbers_in(saved)).values() for number in each]
            assert len(numbers) >= acknowledged
            assert numbers == [n % 3 + 1 for n in range(len(numbers))]
        group.cancel_scope.cancel()


async def test_nats_that_keeps_removing_events_gets_no_backup(new_url, tmp_path, monkeypatch):
    url, save = new_url("nats"), backup._Part.save
    async with Journal.open(url) as journal:

        async def remove_first(*arguments):
            await buy(journal, "tea")
            await journal.delete_stream("order-tea")
            await save(*arguments)

        monkeypatch.setattr(backup._Part, "save", remove_first)
        with pytest.raises(CopyError, match="during each of 3 attempts"):
            await back_up(url, tmp_path / "saved")
    assert not [path async for path in anyio.Path(tmp_path).iterdir()]


@pytest.mark.parametrize("store", ["postgres", "nats"])
async def test_nothing_opens_a_partly_restored_journal_until_the_restore_is_repeated(
    new_url, store, tmp_path, monkeypatch
):
    sources, targets, begun = (new_url(store), new_url(store)), (new_url(store), new_url(store)), []
    await fill(*sources)
    await back_up(sources[0], tmp_path / "saved", archive=sources[1])
    monkeypatch.setattr(walking, "PAGE_RECORDS", 3)

    def cut_off_in_the_journal(progress):
        begun.extend([1] * (progress.stage == "looking"))
        if len(begun) == 2:
            cut_off_at("events")(progress)

    with pytest.raises(CutOffError):
        await restore(tmp_path / "saved", targets[0], archive=targets[1], on_progress=cut_off_in_the_journal)
    for read_only in (False, True):
        with pytest.raises(JournalFormatError, match="only a part of a backup"):
            await Journal.open(targets[0], read_only=read_only).__aenter__()
    await restore(tmp_path / "saved", targets[0], archive=targets[1])
    assert await contents(*targets) == await contents(*sources)
    with pytest.raises(CopyRefusedError, match="has events, and a restore replaces nothing"):
        await restore(tmp_path / "saved", targets[0], archive=targets[1])


async def test_a_restore_to_nats_continues_after_a_kill_among_its_fillers(new_url, tmp_path, monkeypatch):
    source, target = new_url("nats"), new_url("nats")
    async with Journal.open(source) as journal:
        await buy(journal, "tea")
        for _ in range(9):
            await journal.event_stream("visit", UntypedEvent).persist(NOTED)
        await journal.delete_stream("visit")
        expected = await everything(journal.store, LEFT)
    await back_up(source, tmp_path / "saved")
    monkeypatch.setattr(restorer, "BATCH_MESSAGES_MAX", 8)
    publish, batches = restorer.Publisher.publish_together, []

    async def publish_one_batch(self, messages, *arguments, **options):
        if batches:
            raise CutOffError
        batches.extend(messages)
        return await publish(self, messages, *arguments, **options)

    with monkeypatch.context() as patch, pytest.RaisesGroup(CutOffError):
        patch.setattr(restorer.Publisher, "publish_together", publish_one_batch)
        await restore(tmp_path / "saved", target)
    assert len(batches) == 4
    await restore(tmp_path / "saved", target)
    async with Journal.open(target) as journal:
        assert await everything(journal.store, LEFT) == expected
        assert [stream.stream_id async for stream in journal.streams()] == ["calliope:removed", "order-tea"]


async def test_the_journal_of_a_replica_is_saved_from_a_file_and_refused_on_a_server(new_url, tmp_path):
    file, on_server = new_url("sqlite"), new_url("postgres")
    for url in (on_server, file):
        async with Journal.open(url) as journal:
            await journal.replicated_event_stream(
                "cart", UntypedEvent, replica_id="berlin", follows="observed"
            ).persist(NOTED)
            expected = journal.store.vector, await everything(journal.store)
    with pytest.raises(CopyRefusedError, match="pg_dump"):
        await back_up(on_server, tmp_path / "saved")
    await back_up(file, tmp_path / "saved")
    with pytest.raises(CopyRefusedError, match="only to a file"):
        await restore(tmp_path / "saved", new_url("postgres"))
    await restore(tmp_path / "saved", tmp_path / "restored.db")
    async with Journal.open(tmp_path / "restored.db") as journal:
        assert (journal.store.vector, await everything(journal.store)) == expected


def files_in(folder):
    return {path: path.is_dir() or path.read_bytes() for path in folder.rglob("*")}


async def test_wrong_arguments_change_nothing(new_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    await fill("a.db", "a-old.db")
    await fill("b.db", "b-old.db")
    for name in "ab":
        await back_up(f"{name}.db", name, archive=f"{name}-old.db")
    await back_up("a.db", "bare", ignore_missing_archives=True)
    shutil.copytree("a", "mixed")
    shutil.copy("b/archive.db", "mixed")
    await anyio.Path("lost.db-wal").touch()
    before = files_in(tmp_path)
    for call, error, message in (
        (lambda: back_up("a.db", "new"), CopyRefusedError, "without it would be incomplete"),
        (lambda: back_up("a.db", "new", archive="b-old.db"), ArchiveError, "archive of journal"),
        (lambda: back_up("a.db", "b", archive="a-old.db"), CopyRefusedError, "a backup replaces nothing"),
        (lambda: back_up("a.db", "b.db", archive="a-old.db"), CopyRefusedError, "a backup replaces nothing"),
        (lambda: back_up("a.db", "no/new", archive="a-old.db"), CopyRefusedError, "there is no folder"),
        (lambda: back_up("c.db", "new"), JournalFormatError, "there is no journal"),
        (lambda: back_up("memory://", "new"), CopyRefusedError, "a stored journal"),
        (lambda: restore("a", "new.db"), CopyRefusedError, "has an archive"),
        (lambda: restore("bare", "new.db", archive="old.db"), CopyRefusedError, "has no archive"),
        (lambda: restore("a", "new.db", archive="./new.db"), CopyRefusedError, "need two places"),
        (lambda: restore("a", "b.db", archive="old.db"), CopyRefusedError, "a restore replaces nothing"),
        (lambda: restore("a", "new.db", archive="b-old.db"), CopyRefusedError, "a restore replaces nothing"),
        (lambda: restore("bare", "lost.db"), CopyRefusedError, "left by another journal"),
        (lambda: restore("bare", new_url("nats")), CopyRefusedError, "cannot have the positions"),
        (lambda: restore("mixed", "new.db", archive="old.db"), CopyRefusedError, "changed after the backup"),
        (lambda: restore("a.db", "new.db"), CopyRefusedError, "not a complete backup"),
    ):
        with pytest.raises(error, match=message):
            await call()
        assert files_in(tmp_path) == before


async def test_damage_is_neither_saved_nor_restored(tmp_path):
    async with Journal.open(tmp_path / "a.db") as journal:
        await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Noted", "needle" * 5_000))
        await buy(journal, "tea")
    await back_up(tmp_path / "a.db", tmp_path / "saved")
    for path in (tmp_path / "a.db", tmp_path / "saved/journal.db"):
        path.write_bytes(path.read_bytes().replace(b"needle", b"noodle", 1))
    before = files_in(tmp_path)
    with pytest.raises(CorruptJournalError):
        await back_up(tmp_path / "a.db", tmp_path / "again")
    with pytest.raises(CorruptJournalError):
        await restore(tmp_path / "saved", tmp_path / "b.db")
    assert files_in(tmp_path) == before


@for_each_sample("backup-1.tar.gz")
async def test_the_stored_sample_is_restored(sample, tmp_path):
    with tarfile.open(sample) as packed:
        packed.extractall(tmp_path, filter="data")
    await restore(tmp_path / "backup", tmp_path / "j.db", archive=tmp_path / "old.db")
    async with Journal.open(tmp_path / "j.db", archive=tmp_path / "old.db") as journal:
        records = await journal.records(types="Counted", event_type=UntypedEvent).run_collect()
    assert [(record.position, record.stream_id) for record in records] == list(enumerate("ababacc", 1))
    async with Journal.open(tmp_path / "j.db") as journal:
        assert [await journal.reader.is_closed(stream_id) for stream_id in "bd"] == [True, False]
        reply = await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Counted", {"n": 7}))
        assert reply.sequence_number == 4
