"""The NATS store when the server's disk loses data: damage, a power cut, and how a journal reports it."""

import asyncio
import shutil

import msgspec
import nats
import pytest

from calliope import CorruptJournalError, CorruptRecordError, Journal, UntypedEvent
from calliope.copying import copy_journal
from calliope.stores.nats.subjects import NatsSubjects
from crdts import VersionVector
from tests.helpers.nats import OwnServer, new_journal, url_of_journal
from tests.helpers.waiting import until
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked_jetstream

pytestmark = pytest.mark.anyio


@pytest.fixture
def name() -> str:
    return new_journal()


@pytest.fixture
def url(running: OwnServer, name: str) -> str:
    return url_of_journal(running.url, name, timeout=PATIENCE_SECONDS)


def happened(n: int) -> UntypedEvent:
    return UntypedEvent("Happened", f"event-{n}-")


async def write_ten(journal: Journal) -> None:
    """Persist ten events, alternately to the streams a and b."""
    for n in range(10):
        await journal.event_stream("ab"[n % 2], UntypedEvent).persist(happened(n))


async def read(journal: Journal, stream_id: str | None = None, prefix: str = "") -> tuple[list[int], bool]:
    """Return the events that a reader gets, and whether it gets an error for damage then."""
    seen: list[int] = []
    source = (
        journal.records(event_type=UntypedEvent, prefix=prefix).map(lambda record: record.data)
        if stream_id is None
        else journal.event_stream(stream_id, UntypedEvent).query()
    )
    try:
        await source.run_for_each(lambda event: seen.append(int(event.data.split("-")[1])))
    except CorruptJournalError:
        return seen, True
    return seen, False


@pytest.mark.parametrize("damaged", [0, 4, 8, 9])
async def test_an_event_that_the_server_cannot_read_ends_what_is_read_and_written(
    running: OwnServer, name: str, url: str, damaged: int
) -> None:
    async with Journal.open(url) as journal:
        await write_ten(journal)
    running.stop()
    running.damage(name, b"event-%d-" % damaged)
    running.start()
    async with Journal.open(url) as journal, Journal.open("memory://") as copy:
        hit, spared = ("a", "b") if damaged % 2 == 0 else ("b", "a")
        assert await read(journal) == (list(range(damaged)), True)
        assert await read(journal, hit) == (list(range(damaged % 2, damaged, 2)), True)
        assert await read(journal, spared) == (list(range(1 - damaged % 2, 10, 2)), False)
        assert await read(journal, prefix=hit) == (list(range(damaged % 2, damaged, 2)), True)
        with pytest.raises(CorruptJournalError):
            await copy_journal(journal, copy)
        stream = journal.event_stream(hit, UntypedEvent)
        if damaged >= 8:  # it is the stream's last event, so the next number is unknown
            with pytest.raises(CorruptRecordError, match=r"a record exists .* cannot read"):
                await stream.version()
            for expected in (0, 4, 5, None):
                with pytest.raises(CorruptRecordError, match="cannot read"):
                    await stream.persist(happened(10), expected_version=expected)
        assert (await journal.event_stream(spared, UntypedEvent).persist(happened(11))).sequence_number == 6


async def test_a_damaged_event_is_missed_among_streams_with_a_prefix(running: OwnServer, name: str, url: str) -> None:
    async with Journal.open(url) as journal:
        for n in range(10):
            await journal.event_stream(f"order-{n % 2}", UntypedEvent).persist(happened(n))
    running.stop()
    running.damage(name, b"event-8-")  # the last one of its stream, and not of the journal
    running.start()
    async with Journal.open(url) as journal:
        seen, is_damaged = await read(journal, prefix="order-")
        assert is_damaged
        assert 9 not in seen


async def test_an_event_that_is_damaged_while_its_writer_lives_on_is_not_written_over(
    running: OwnServer, name: str, url: str
) -> None:
    async with Journal.open(url) as journal:
        await write_ten(journal)
        running.stop()
        running.damage(name, b"event-9-")
        running.start()
        with pytest.raises(CorruptRecordError, match="cannot read"):
            await journal.event_stream("b", UntypedEvent).persist(happened(10))
        assert await read(journal, "b") == ([1, 3, 5, 7], True)


async def test_live_readers_get_an_error_for_damaged_events(running: OwnServer, name: str, url: str) -> None:
    async with Journal.open(url) as journal:
        await write_ten(journal)
    running.stop()
    running.damage(name, b"event-9-")
    running.start()
    seen: list[object] = []
    async with Journal.open(url) as journal, asyncio.timeout(PATIENCE_SECONDS):
        with pytest.raises(CorruptRecordError):
            await journal.live_records(event_type=UntypedEvent).run_for_each(seen.append)
    assert len(seen) == 9


async def test_a_damaged_commit_in_the_log_of_a_replica_is_not_skipped(running: OwnServer, name: str, url: str) -> None:
    async with Journal.open(url) as journal:
        stream = journal.replicated_event_stream("a", UntypedEvent, replica_id="here", follows="observed")
        for n in range(6):
            await stream.persist(happened(n))
    running.stop()
    running.damage(f"{name}_log", b"event-2-")
    running.start()
    async with Journal.open(url) as journal:
        for after in (0, 2):
            with pytest.raises(CorruptJournalError, match="lacks the commits before commit 4"):
                await journal.store.read_log(have=VersionVector(), after=after, bytes_max=1_000_000)
        assert len((await journal.store.read_log(have=VersionVector(), after=3, bytes_max=1_000_000)).entries) == 3


async def test_an_event_id_is_not_written_again_where_its_event_is_damaged(
    running: OwnServer, name: str, url: str
) -> None:
    async with Journal.open(url) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        for n in range(3):
            await stream.persist(happened(n), event_id=f"id-{n}")
    running.stop()
    running.damage(name, b"event-1-")
    running.start()
    async with Journal.open(url) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        with pytest.raises(CorruptRecordError):
            await stream.persist(happened(1), event_id="id-1")
        assert (await stream.persist(happened(2), event_id="id-2")).sequence_number == 3
        assert (await stream.persist(happened(3), event_id="id-3")).sequence_number == 4


@pytest.mark.parametrize("damaged", [0, 4, 9])
async def test_events_that_a_server_drops_after_a_crash_are_reported_as_lost(
    running: OwnServer, name: str, url: str, damaged: int
) -> None:
    async with Journal.open(url) as journal:
        await write_ten(journal)
    running.kill()
    running.damage(name, b"event-%d-" % damaged)
    running.start()
    running.kill()
    running.start()
    async with Journal.open(url) as journal, Journal.open("memory://") as copy:
        assert await read(journal) == (list(range(damaged)), True)
        for stream_id in ("a", "b"):
            seen, is_damaged = await read(journal, stream_id)
            assert is_damaged
            assert seen == [n for n in range(damaged) if "ab"[n % 2] == stream_id]
            with pytest.raises(CorruptJournalError, match="lacks acknowledged messages"):
                await journal.event_stream(stream_id, UntypedEvent).persist(happened(10))
        with pytest.raises(CorruptJournalError, match=f"nats stream purge {name}_notes") as raised:
            await journal.event_stream("new", UntypedEvent).persist(happened(10))
        with pytest.raises(CorruptJournalError):
            await copy_journal(journal, copy)
        subject = str(raised.value).rsplit("--subject=", 1)[1].split()[0]
        await asked_jetstream(running, f"STREAM.PURGE.{name}_notes", filter=subject)  # what the command does
        assert await read(journal) == (list(range(damaged)), False)
        await journal.event_stream("new", UntypedEvent).persist(happened(10))
        assert await read(journal) == ([*range(damaged), 10], False)


async def test_live_readers_get_all_events_written_after_a_power_cut(running: OwnServer, name: str, url: str) -> None:
    """The server's disk is restored to an earlier state, as after a power cut: acknowledged events are lost."""
    heard: dict[str, list[int]] = {"all": [], "b": [], "elsewhere": []}
    async with Journal.open(url) as journal, Journal.open(url) as other:
        await write_ten(journal)
        running.kill()
        shutil.copytree(running.data, running.data.with_name("synced"), dirs_exist_ok=True)
        running.start()
        for n in range(10, 20):
            await journal.event_stream("ab"[n % 2], UntypedEvent).persist(happened(n))
        assert len(await journal.records(event_type=UntypedEvent).run_collect()) == 20
        sources = {
            "all": journal.live_records(event_type=UntypedEvent, after=journal.store.tail.position),
            "b": journal.event_stream("b", UntypedEvent).live_records(after=10),
            "elsewhere": other.live_records(event_type=UntypedEvent, after=journal.store.tail.position),
        }

        async def follow(reader: str) -> None:
            async for record in sources[reader]:
                heard[reader].append(int(record.data.data.split("-")[1]))
                if heard[reader][-1] in (48, 49):
                    return

        async with asyncio.timeout(PATIENCE_SECONDS), asyncio.TaskGroup() as group:
            for reader in sources:
                group.create_task(follow(reader))
            await until(lambda: journal.store.tail.awaited and other.store.tail.awaited)
            await until(lambda: "b" in journal.store.tail._wakeups)  # a query that begins after the loss is refused
            running.kill()
            shutil.rmtree(running.data)
            shutil.copytree(running.data.with_name("synced"), running.data)
            running.start()
            for n in range(20, 50):
                await journal.event_stream("ab"[n % 2], UntypedEvent).persist(happened(n))
        assert await read(journal) == await read(other) == ([*range(10), *range(20, 50)], False)
        assert await read(journal, "a") == ([*range(0, 10, 2), *range(20, 50, 2)], False)
    assert heard["b"] == list(range(21, 50, 2))
    assert heard["all"] == list(range(20, 49))
    assert heard["elsewhere"] == list(range(20, 49))


async def test_a_mirror_is_not_asked_for_events(running: OwnServer, name: str, url: str) -> None:
    """The server lets every mirror of a stream answer direct gets, even a mirror of a single subject."""
    async with Journal.open(url) as journal:
        await write_ten(journal)
        subject = NatsSubjects(name).streams.of("a")
        for part, mirror in (("part", {"name": name, "filter_subject": subject}), ("late", {"name": name})):
            created = await asked_jetstream(
                running, f"STREAM.CREATE.{name}_{part}", name=f"{name}_{part}", mirror=mirror
            )
            assert created["config"]["mirror_direct"]
        await mirrors_answer(running, name)
        for _ in range(15):
            assert await read(journal) == (list(range(10)), False)
            assert await read(journal, "b") == ([1, 3, 5, 7, 9], False)
            assert await journal.event_stream("b", UntypedEvent).version() == 5
        for part in ("part", "late"):
            await asked_jetstream(running, f"STREAM.DELETE.{name}_{part}")


async def mirrors_answer(running: OwnServer, name: str) -> None:
    """Wait until the mirrors of a stream answer in its place."""
    client = await nats.connect(running.url, connect_timeout=round(PATIENCE_SECONDS))
    names: set[str] = set()
    async with asyncio.timeout(PATIENCE_SECONDS):
        while not {f"{name}_part", f"{name}_late"} <= names:
            answer = await client.request(f"$JS.API.DIRECT.GET.{name}", b'{"seq": 1}', timeout=PATIENCE_SECONDS)
            names.add((answer.headers or {}).get("Nats-Stream", ""))
    await client.close()


async def test_a_read_keeps_its_limit_if_a_message_arrives_meanwhile(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def overtaken(*arguments):
        answer = await read(*arguments)
        return msgspec.structs.replace(answer, left=0)

    async with Journal.open(url) as journal:
        await write_ten(journal)
        events = journal.store._mark._logs[0]
        read = events._read
        monkeypatch.setattr(events, "_read", overtaken)
        found, left = await journal.store._run(lambda: events.read(events.everything, 2, 3))
    assert ([raw.sequence for raw in found], left) == ([2, 3, 4], 1)
