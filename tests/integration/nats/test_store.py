"""The NATS store with servers and connections that fail, are slow or are full."""

import asyncio
from contextlib import suppress
from random import Random

import msgspec
import pytest

from calliope import (
    Journal,
    StorageError,
    StorageFullError,
    UntypedEvent,
)
from calliope.stores.nats import NatsStore
from calliope.stores.nats.client import connection as nats_connection
from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.log import NatsLog, Raw
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import Selection, StoredRecord
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.nats import OwnServer, give_up_after, new_journal, own_server, url_of_journal
from tests.integration.disturbing import check_once_and_in_order, pauses
from tests.integration.nats.server_requests import PATIENCE_SECONDS, name_in
from tests.integration.nodes.cables import cable_to

pytestmark = pytest.mark.anyio


async def test_connections_that_are_cut_and_answers_that_are_lost_at_any_moment_lose_and_double_nothing(
    running: OwnServer,
) -> None:
    random, replies, seen = Random(5), list[list[StoredRecord]](), list[StoredRecord]()
    name = new_journal()
    async with asyncio.timeout(PATIENCE_SECONDS), cable_to(running.address) as cable:
        store = await NatsStore.open(url_of_journal(f"nats://{cable.address}", name, timeout=PATIENCE_SECONDS))
        other = await NatsStore.open(url_of_journal(running.url, name, timeout=PATIENCE_SECONDS))

        async def disturb() -> None:
            for seconds in pauses(random, 0.02, 0.1, replies):
                await asyncio.sleep(seconds)
                cable.deafen()
                await asyncio.sleep(random.uniform(0, 0.01))
                cable.cut()
                cable.mend()

        async def write(writer: int) -> None:
            for n in range(25):
                event_id = f"{writer}-{n}" if n % 2 else None
                payloads = [b"\xa5%02d-%02d" % (writer, n)] * (1 + n % 3)
                request = append_of(f"s-{writer % 3}", *payloads, event_id=event_id)
                replies.append(await (other if writer % 4 == 3 else store).append(request))

        async def follow() -> None:
            after = 0
            while True:
                with suppress(StorageError):
                    page = await store.read_all(Selection(), after=after, limit=100)
                    seen.extend(page.records)
                    after = page.through
                await asyncio.sleep(0.01)

        disturbing = [asyncio.create_task(disturb()), asyncio.create_task(follow())]
        async with asyncio.TaskGroup() as writing:
            for writer in range(8):
                writing.create_task(write(writer))
        for task in disturbing:
            task.cancel()
        await asyncio.gather(*disturbing, return_exceptions=True)
        log = await everything(other)
        check_once_and_in_order(log, replies)
        assert seen == log[: len(seen)]
        await store.aclose()
        await other.aclose()


async def test_live_readers_miss_and_double_nothing_when_their_connection_is_lost(running: OwnServer) -> None:
    name, seen = new_journal(), list[int]()
    async with (
        asyncio.timeout(PATIENCE_SECONDS),
        cable_to(running.address) as cable,
        Journal.open(url_of_journal(f"nats://{cable.address}", name, timeout=PATIENCE_SECONDS)) as reading,
        Journal.open(url_of_journal(running.url, name, timeout=PATIENCE_SECONDS)) as writing,
    ):
        live = reading.event_stream("a", UntypedEvent).live_query().take(40).map(lambda event: event.data)
        async with asyncio.TaskGroup() as group:
            group.create_task(live.run_for_each(seen.append))
            for n in range(40):
                if n % 9 == 4:
                    cable.cut()
                    cable.mend()
                await writing.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", n))
    assert seen == list(range(40))


async def test_a_page_of_a_new_stream_does_not_claim_an_event_that_was_written_meanwhile(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, find_last, written = asyncio.get_running_loop(), NatsLog.last, list[StoredRecord]()
    async with asyncio.timeout(PATIENCE_SECONDS):
        store = await NatsStore.open(url)

        async def find_last_then_write(log: NatsLog, subject: str) -> Raw | None:
            found = await find_last(log, subject)
            if not written and subject == NatsSubjects(name_in(url)).of_stream("a", "plain"):
                monkeypatch.undo()
                appending = asyncio.run_coroutine_threadsafe(store.append(append_of("a", b"1")), loop)
                written.extend(await asyncio.wrap_future(appending))
            return found

        monkeypatch.setattr(NatsLog, "last", find_last_then_write)
        page = await store.read_stream("a", after=0, limit=10)
        await store.aclose()
    assert written
    assert page.records == written or page.through < written[0].position


async def test_a_server_that_is_killed_and_restarted_only_causes_a_delay() -> None:
    with own_server() as server:
        async with Journal.open(url_of_journal(server.url, "orders", timeout=PATIENCE_SECONDS)) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Happened", 1))
            server.kill()
            async with asyncio.TaskGroup() as group:
                group.create_task(stream.persist(UntypedEvent("Happened", 2)))
                await asyncio.to_thread(server.start)
            assert [event.data for event in await stream.query().run_collect()] == [1, 2]


async def test_a_server_that_stays_unavailable_is_an_error_within_the_documented_time_and_loses_nothing() -> None:
    with own_server() as server:
        async with asyncio.timeout(PATIENCE_SECONDS), Journal.open(url_of_journal(server.url, "orders")) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Happened", 1))
            server.kill()
            give_up_after(journal, 0.3)
            with pytest.raises(StorageError, match=r"send it again with the same event id|nothing was written"):
                await stream.persist(UntypedEvent("Happened", 2), event_id="2")
            with pytest.raises(StorageError, match=r"cannot connect to .* nothing was written"):
                await stream.persist(UntypedEvent("Happened", 3))
            with pytest.raises(StorageError, match="cannot connect to"):
                await stream.query().run_collect()
            with pytest.raises(StorageError, match="cannot connect to"):
                await NatsStore.open(url_of_journal(server.url, "orders", timeout=0.3))
            await asyncio.to_thread(server.start)
            give_up_after(journal, PATIENCE_SECONDS)
            await stream.persist(UntypedEvent("Happened", 2), event_id="2")
            await stream.persist(UntypedEvent("Happened", 4))
            assert [event.data for event in await stream.query().run_collect()] == [1, 2, 4]


@pytest.mark.soak
async def test_large_requests_and_answers_may_take_longer_than_the_timeout(
    running: OwnServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nats_connection, "ATTEMPT_SECONDS", 0.1)
    monkeypatch.setattr(nats_connection, "SILENCE_SECONDS", 0.05)
    name, payload = new_journal(), msgspec.msgpack.encode(bytes(300_000))
    async with asyncio.timeout(PATIENCE_SECONDS), cable_to(running.address, bytes_a_second=600_000) as cable:
        store = await NatsStore.open(url_of_journal(f"nats://{cable.address}", name, timeout=4))
        assert len(await store.append(append_of("a", *[payload] * 10))) == 10  # in several messages
        assert len(await store.append(append_of("a", payload))) == 1
        records = await everything(store)
        assert [record.sequence_number for record in records] == list(range(1, 12))
        await store.aclose()


async def test_a_request_without_a_leader_is_soon_sent_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A server that leads nothing does not answer, and the next leader may soon be replaced."""
    monkeypatch.setattr(nats_connection, "SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(nats_connection, "ATTEMPT_SECONDS", PATIENCE_SECONDS)
    heard: list[str] = []

    async def lead_late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'INFO {"server_id":"X","version":"2.12.0","proto":1,"headers":true,"max_payload":1048576}\r\n')
        while line := (await reader.readline()).decode():
            if line == "PING\r\n":
                writer.write(b"PONG\r\n")
            if line.startswith("PUB "):
                _, _, reply, size = line.split()
                await reader.readexactly(int(size) + 2)
                heard.append(reply)
                if len(heard) == 3:
                    writer.write(f"MSG {heard[0]} 1 4\r\nlead\r\n".encode())
        writer.close()

    server = await asyncio.start_server(lead_late, "127.0.0.1", 0)
    address = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}/orders"
    connection = nats_connection.NatsConnection(NatsAddress.parse(address))
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            answer = await connection.ask(("$JS.API.STREAM.MSG.GET.orders", b"{}", None))
        assert answer.data == b"lead"
    finally:
        await connection.close()
        server.close()
        await server.wait_closed()


async def test_a_full_disk_is_a_clear_error_and_loses_nothing() -> None:
    with own_server(jetstream="max_file_store: 3MB") as server:
        async with Journal.open(url_of_journal(server.url, "orders")) as journal:
            stream, written = journal.event_stream("a", UntypedEvent), list[str]()

            async def fill() -> None:
                for n in range(20):
                    await stream.persist(UntypedEvent("Happened", f"{n:0500000}"))
                    written.append(f"{n:0500000}")

            with pytest.raises(StorageFullError, match="no space left to write; nothing was written"):
                await fill()
            assert len(written) > 2
            assert [event.data for event in await stream.query().run_collect()] == written
