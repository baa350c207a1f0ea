"""What removals and summaries leave in JetStream, what an interruption leaves, and how much a search reads."""

import asyncio
import json
import shutil
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from itertools import count

import nats
import pytest

from calliope.errors import CorruptRecordError, EventsRemovedError, JournalFormatError, StorageError
from calliope.stores.nats import NatsStore, reader, remover
from calliope.stores.nats.log import NatsLog, Raw
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.removed import gaps
from calliope.stores.nats.searching import summariser
from calliope.stores.record import Selection
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.testing.search_contract import backwards
from calliope.testing.snapshot_contract import snapshot_of
from tests.helpers.nats import OwnServer, new_journal, url_of_journal
from tests.helpers.searches import LEFT, RARE, check_searches, live_a_day, write_haystack
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked_jetstream

pytestmark = pytest.mark.anyio


@pytest.fixture
def name() -> str:
    return new_journal()


@pytest.fixture
def url(running: OwnServer, name: str, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(gaps, "BLOCK_MESSAGES", 8)
    monkeypatch.setattr(reader, "SCAN_MESSAGES_MAX", 8)
    monkeypatch.setattr(remover, "STEP_MESSAGES_MAX", 5)
    monkeypatch.setattr(summariser, "LOOK_SECONDS", 3_600)  # the tests decide when summaries are written
    return url_of_journal(running.url, name, timeout=PATIENCE_SECONDS)


@pytest.fixture
async def store(url: str) -> AsyncIterator[NatsStore]:
    async with aclosing(await NatsStore.open(url)) as opened:
        yield opened


async def summarise(store: NatsStore) -> None:
    while await store._run(store._summariser.write_next):
        pass


async def notes(running: OwnServer, name: str) -> Counter[str]:
    """Count the notes by the letter of their kind."""
    state = (await asked_jetstream(running, f"STREAM.INFO.{name}_notes", subjects_filter=">"))["state"]
    return Counter(subject.split(".")[3] for subject in state.get("subjects", ()))


async def test_the_format_changes_with_the_first_removed_event(running: OwnServer, name: str, store: NatsStore) -> None:
    config = (await asked_jetstream(running, f"STREAM.INFO.{name}"))["config"]
    await asked_jetstream(running, f"STREAM.UPDATE.{name}", **config | {"description": "ours"})
    await write_haystack(store, 8)
    await summarise(store)
    for through, form in ((0, "1"), (1, "2")):
        await store.remove_events("parked", through=through)
        config = (await asked_jetstream(running, f"STREAM.INFO.{name}"))["config"]
        assert (config["metadata"]["calliope.format"], config["description"]) == (form, "ours")


@pytest.mark.parametrize(("days", "kept"), [(10, 2), pytest.param(70, 30, marks=pytest.mark.soak)])
async def test_no_kind_of_note_grows_when_old_events_are_removed(
    running: OwnServer, name: str, store: NatsStore, days: int, kept: int
) -> None:
    await store.append(append_of("never removed"))
    for day in range(days):
        await live_a_day(store, day, kept_days=kept)
        await summarise(store)
    assert await notes(running, name) <= Counter(i=4 * kept, s=kept, r=1, m=1, w=1, g=2 * gaps.LEVELS, b=kept // 2 + 2)
    assert (await asked_jetstream(running, f"STREAM.INFO.{name}"))["state"]["messages"] == 4 * kept + 1
    assert len(await everything(store, LEFT)) == len(await backwards(store, LEFT)) == 4 * kept + 1


async def test_a_lost_message_next_to_removed_ones_is_damage(running: OwnServer, name: str, store: NatsStore) -> None:
    for _ in range(12):
        await store.append(append_of("a"))
    await store.remove_events("a", through=9)
    await asked_jetstream(running, f"STREAM.PURGE.{name}", seq=11)
    reads = everything(store, LEFT), backwards(store, LEFT), store.read_stream("a", after=9, limit=9)
    assert list(map(type, await asyncio.gather(*reads, return_exceptions=True))) == [CorruptRecordError] * 3


def fail_after(writes: int, patch: pytest.MonkeyPatch) -> None:
    """Let some writes reach the server and no more, as if the process were killed."""
    done = count()

    def failing(write):
        async def counted(*arguments, **options):
            if next(done) >= writes:
                raise StorageError("killed")
            return await write(*arguments, **options)

        return counted

    patch.setattr(Publisher, "publish", failing(Publisher.publish))
    patch.setattr(NatsLog, "purge", failing(NatsLog.purge))


@pytest.mark.soak
@pytest.mark.parametrize("is_written_again", [False, True])
async def test_a_deletion_that_ends_after_any_write_loses_nothing_else_and_is_completed(
    running: OwnServer, name: str, store: NatsStore, is_written_again: bool
) -> None:
    others = []
    for writes in count():
        for n in range(15):
            await store.append(append_of("a", event_id="id" if n == 2 else None))
        await store.save_snapshot(snapshot_of("a", 15))
        others += await store.append(append_of("b"))
        is_complete = False
        with pytest.MonkeyPatch.context() as patch, suppress(StorageError):
            fail_after(writes, patch)
            is_complete = await store.delete_stream("a")
        assert Selection(stream_id="b").among(await everything(store)) == others
        if is_written_again:
            (new,) = await store.append(append_of("a"))
            assert (new.sequence_number, len(await store.list_snapshots("a"))) in ((1, 0), (16, 1))
            with suppress(EventsRemovedError):
                assert len(await everything(store, Selection(prefix="a"))) == new.sequence_number
            others += await store.append(append_of("b"))
        assert await store.delete_stream("a")
        assert await everything(store) == others
        assert set(await notes(running, name)) <= {"g", "m", "w"}
        if is_complete:
            break
    assert writes > 12


async def test_an_event_that_is_appended_just_before_the_purge_keeps_its_stream(
    url: str, store: NatsStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    (old,) = await store.append(append_of("a"))
    await store.save_snapshot(snapshot_of("a", 1))
    await store.append(append_of("b"))
    loop, purge = asyncio.get_running_loop(), NatsLog.purge

    async def late(*arguments, **options):
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(store.append(append_of("a")), loop))
        await purge(*arguments, **options)

    monkeypatch.setattr(NatsLog, "purge", late)
    assert not await store.delete_stream("a", last_position=old.position)
    assert [record.sequence_number for record in (await store.read_stream("a", after=1, limit=9)).records] == [2]
    assert await store.list_snapshots("a")
    with pytest.raises(EventsRemovedError):
        await everything(store)


async def test_a_search_reads_few_blocks_once_they_were_summarised_in_the_background(
    running: OwnServer, name: str, url: str, store: NatsStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = await write_haystack(store)
    monkeypatch.setattr(summariser, "LOOK_SECONDS", 0.01)
    async with aclosing(await NatsStore.open(url)) as other, asyncio.timeout(PATIENCE_SECONDS):
        await check_searches(other, log, RARE[:1])
        while (await notes(running, name))["b"] < 15:  # noqa: ASYNC110 - the server has no event
            await asyncio.sleep(0.05)
    read, checked = set[int](), Raw.checked

    def counted(raw: Raw):
        read.add(raw.sequence)
        return checked(raw)

    monkeypatch.setattr(Raw, "checked", counted)
    await check_searches(store, log)
    assert len(read) == 2 * 8 + 2  # the blocks with a match, and the incomplete last one
    await asked_jetstream(running, f"STREAM.PURGE.{name}_notes", filter=f"calliope.{name}.n.b.0.3")
    await check_searches(store, log)


async def test_summaries_of_lost_messages_do_not_hide_new_events(
    running: OwnServer, name: str, url: str, tmp_path
) -> None:
    async with aclosing(await NatsStore.open(url)) as store:
        log = await write_haystack(store, 8)
    running.stop()
    (events,) = running.data.rglob(name)
    shutil.copytree(events, tmp_path / "synced")
    running.start()
    async with aclosing(await NatsStore.open(url)) as store:
        for _ in range(16):
            await store.append(append_of("lost"))
        await summarise(store)
    running.stop()
    shutil.rmtree(events)
    shutil.copytree(tmp_path / "synced", events)
    running.start()
    await asked_jetstream(running, f"STREAM.PURGE.{name}_notes", filter=f"calliope.{name}.n.m")
    async with aclosing(await NatsStore.open(url)) as store:
        log += await write_haystack(store, 24)
        await check_searches(store, log)
        await summarise(store)
        await check_searches(store, log)


async def restore_with(running: OwnServer, name: str, **settings: object) -> None:
    """Send the requests of `nats stream backup`, `rm` and `restore --config`."""
    async with await nats.connect(running.url, connect_timeout=round(PATIENCE_SECONDS)) as client:
        delivered, chunks = await client.subscribe("backup"), []
        await client.flush(round(PATIENCE_SECONDS))
        backup = await asked_jetstream(running, f"STREAM.SNAPSHOT.{name}", deliver_subject="backup")
        while (chunk := await delivered.next_msg(PATIENCE_SECONDS)).data:
            chunks.append(chunk.data)
            if chunk.reply:
                await chunk.respond(b"")
        await asked_jetstream(running, f"STREAM.DELETE.{name}")
        begun = await asked_jetstream(
            running, f"STREAM.RESTORE.{name}", config=backup["config"] | settings, state=backup["state"]
        )
        for data in (*chunks, b""):
            answer = await client.request(begun["deliver_subject"], data, timeout=PATIENCE_SECONDS)
        assert "error" not in json.loads(answer.data)


async def test_a_journal_that_denies_purges_removes_events_only_after_the_documented_restore(
    running: OwnServer, name: str, url: str
) -> None:
    async with aclosing(await NatsStore.open(url)) as store:
        config = (await asked_jetstream(running, f"STREAM.INFO.{name}"))["config"]
        await asked_jetstream(running, f"STREAM.UPDATE.{name}", **config | {"deny_purge": True})
        log = await write_haystack(store, 8)
        with pytest.raises(JournalFormatError, match=r"has deny_purge.* nothing was removed"):
            await store.delete_stream("parked")
        assert set(await notes(running, name)) <= {"m", "w"}
    await restore_with(running, name, deny_purge=False)
    async with aclosing(await NatsStore.open(url)) as store:
        assert await store.delete_stream("parked")
        assert await everything(store) == Selection(prefix="order").among(log)
