"""Restores that end no connection: the tables or the streams are replaced on a running server."""

import json
from functools import partial

import anyio
import nats
import pytest

from calliope import Journal
from calliope.domain import InMemory
from examples.demo.postgres_server import postgres_programs
from tests.integration.backups.shop import Bought, buy
from tests.integration.setbacks.test_views import items_of, listing
from tests.nats import new_journal, url_of_journal
from tests.outboxes import until
from tests.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.anyio


async def dumped(url, schema):
    """Return a function that restores the schema as it is now."""
    dump = await anyio.run_process([postgres_programs() / "pg_dump", "--format=custom", f"--schema={schema}", url])
    command = [postgres_programs() / "pg_restore", "--clean", "--single-transaction", f"--dbname={url}"]
    return partial(anyio.run_process, command, input=dump.stdout)


async def saved_streams(url, name):
    """Do what `nats stream backup` does. Return a function that deletes the streams and restores them."""
    saved = {}

    async def ask(client, action, stream, **question):
        body = json.dumps(question).encode() if question else b""
        return json.loads((await client.request(f"$JS.API.STREAM.{action}.{stream}", body, 60)).data)

    async with await nats.connect(url) as client:
        for stream in (f"{name}_notes", f"{name}_log", name):
            inbox, chunks = await client.subscribe(client.new_inbox()), []
            saved[stream] = await ask(client, "SNAPSHOT", stream, deliver_subject=inbox.subject), chunks
            while (message := await inbox.next_msg(60)).data:
                chunks.append(message.data)
                if message.reply:
                    await client.publish(message.reply)

    async def restore():
        async with await nats.connect(url) as client:
            for stream in saved:
                await ask(client, "DELETE", stream)
            for stream, (about, chunks) in saved.items():
                answer = await ask(client, "RESTORE", stream, config=about["config"], state=about["state"])
                for chunk in [*chunks, b""]:
                    await client.request(answer["deliver_subject"], chunk, 60)

    return restore


@pytest.fixture(params=["postgres", "nats"])
def place(request):
    server, name = request.getfixturevalue(f"{request.param}_url"), new_schema()
    if request.param == "postgres":
        return url_of_schema(server, name), partial(dumped, server, name)
    name = new_journal()
    return url_of_journal(server, name), partial(saved_streams, server, name)


@pytest.mark.parametrize("new", [[], ["jam"], ["jam", "rice"]], ids=["shorter", "as long", "longer"])
async def test_an_open_journal_notices_that_its_tables_or_streams_were_replaced(place, new):
    url, back_up = place
    async with Journal.open(url) as other:
        await buy(other, "tea")
        restore = await back_up()
        await buy(other, "lost")
    async with Journal.open(url) as journal:
        view, stream = listing(journal, InMemory(list)), journal.event_stream("order-lost", Bought)
        await view.catch_up()
        if url.startswith("nats"):
            await until(lambda: journal.store._arrivals._last_compared)
        await restore()
        async with Journal.open(url) as other:
            await buy(other, *new)
        reply = await stream.persist(Bought("last"))
        await until(lambda: journal.store.tail.setbacks)
        async with view.running():
            assert await items_of(view, reply.position) == ["tea", *new, "last"]
        assert await stream.query().run_collect() == [Bought("last")]
