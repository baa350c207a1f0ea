"""More data than a connection takes. A frozen server stands for a slow network too."""

import asyncio
import os
from itertools import groupby

import pytest

from calliope import Journal, StorageError, UntypedEvent
from calliope.stores.nats.client import connection, traffic
from tests.helpers.nats import give_up_after, own_server, url_of_journal
from tests.helpers.waiting import until
from tests.integration.nats.server_requests import PATIENCE_SECONDS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]

EMPTY, SCAN = UntypedEvent("Scanned", b""), UntypedEvent("Scanned", os.urandom(400_000))


async def known_streams(journal: Journal, count: int):
    streams = [journal.event_stream(f"file-{number}", UntypedEvent) for number in range(count)]
    await asyncio.gather(*[stream.persist(EMPTY) for stream in streams])
    return streams


async def test_each_call_to_a_frozen_server_ends_and_the_journal_recovers(monkeypatch):
    with own_server() as server:
        async with Journal.open(url_of_journal(server.url, "office", timeout=PATIENCE_SECONDS)) as journal:
            first, *others = await known_streams(journal, 60)
            server.pause()
            give_up_after(journal, 1)
            with monkeypatch.context() as patch:
                patch.setattr(connection, "ATTEMPT_SECONDS", 0.2)
                calls = [first.persist([SCAN] * 20), *[stream.persist(SCAN) for stream in others]]
                calls += [stream.query().run_collect() for stream in others]
                ended, hanging = await asyncio.wait(map(asyncio.ensure_future, calls), timeout=PATIENCE_SECONDS)
            server.kill()
            assert not hanging
            assert {type(call.exception()) for call in ended} == {StorageError}

            give_up_after(journal, PATIENCE_SECONDS)
            server.start()
            await first.persist(SCAN)
            assert await first.query().run_collect() == [EMPTY, SCAN]


@pytest.mark.parametrize("shape", ["one call", "many calls", "many calls without the fast path"])
async def test_a_read_overtakes_an_import(running, url, shape, monkeypatch):
    monkeypatch.setattr(traffic, "HANG_SECONDS", PATIENCE_SECONDS)
    async with Journal.open(url) as journal:
        small, *streams = await known_streams(journal, 61)
        client, asked = journal.store._connection._client, journal.store._connection._answers
        if "fast path" in shape:
            monkeypatch.setattr(journal.store._writer.publisher, "has_room", lambda count: False)
        running.pause()
        try:
            if shape == "one call":
                importing = asyncio.gather(streams[0].persist([SCAN] * len(streams)))
            else:
                importing = asyncio.gather(*[each.persist(SCAN) for each in streams])
            await until(lambda: client.stats["out_bytes"] > 2 * len(SCAN.data))
            reading = asyncio.ensure_future(small.query().run_collect())
            await until(lambda: any("GET" in each.subject for each in list(asked.values())))
            ahead_of_read = client.stats["out_bytes"]
        finally:
            running.resume()
        await importing
        assert await reading == [EMPTY]
    assert ahead_of_read < len(streams) * len(SCAN.data)


async def test_no_large_write_interrupts_an_atomic_batch(running, url, monkeypatch):
    """A server abandons a batch after a gap of ten seconds, which is one MiB of other writes on a slow network."""
    monkeypatch.setattr(traffic, "HANG_SECONDS", PATIENCE_SECONDS)
    async with Journal.open(url) as journal:
        streams = await known_streams(journal, 2)
        client, asked = journal.store._connection._client, journal.store._connection._answers
        publish, batch_ids = client.publish, []

        async def note_and_publish(subject, payload, reply="", headers=None):
            if headers and "Nats-Batch-Id" in headers:
                batch_ids.append(headers["Nats-Batch-Id"])
            await publish(subject, payload, reply=reply, headers=headers)

        monkeypatch.setattr(client, "publish", note_and_publish)
        running.pause()
        try:
            importing = asyncio.gather(*[each.persist([SCAN] * 38) for each in streams])
            await until(lambda: sum(each.size > len(SCAN.data) for each in list(asked.values())) == len(streams))
        finally:
            running.resume()
        await importing
    assert len(list(groupby(batch_ids))) == len(set(batch_ids)) >= len(streams)
