"""Restores that end no connection: the tables or the streams are replaced on a running server."""

from contextlib import aclosing
from functools import partial

import anyio
import nats
import pytest

from calliope import CorruptJournalError, Journal, StaleBookmarkError
from calliope.copying import copy_journal
from calliope.domain import InMemory
from calliope.inspection import remains_of
from examples.demo.postgres_server import postgres_programs
from tests.helpers.nats import new_journal, url_of_journal
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy, mails
from tests.integration.setbacks.programs import items_of, listing
from tests.integration.setbacks.saved_streams import saved_streams

pytestmark = pytest.mark.anyio


async def dumped(url, schema):
    """Return a function that restores the schema as it is now."""
    dump = await anyio.run_process([postgres_programs() / "pg_dump", "--format=custom", f"--schema={schema}", url])
    command = [postgres_programs() / "pg_restore", "--clean", "--single-transaction", f"--dbname={url}"]
    return partial(anyio.run_process, command, input=dump.stdout)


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


async def test_a_query_after_a_text_notices_that_its_tables_or_streams_were_replaced(place):
    url, back_up = place
    async with Journal.open(url) as other:
        await buy(other, "tea")
        restore = await back_up()
        await buy(other, "lost")
    async with Journal.open(url) as journal, aclosing(aiter(journal.live_records("0", types=Bought))) as live:
        assert [(await anext(live)).data.item for _ in range(2)] == ["tea", "lost"]
        await restore()
        async with Journal.open(url) as other:
            await buy(other, "jam", "rice")
        with anyio.fail_after(120), pytest.raises(StaleBookmarkError):
            await anext(live)


async def test_the_remedy_for_lost_events_leaves_no_offset_and_no_snapshot_of_them(nats_url):
    url = url_of_journal(nats_url, "shop")
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
        await journal.snapshots.save_snapshot("order-tea", "kept", sequence_number=1)
        restore = await saved_streams(nats_url, "shop", [""])
        await journal.event_stream("order-tea", Bought).persist(Bought("lost"))
        await journal.snapshots.save_snapshot("order-tea", "lost", sequence_number=2)
        await mails(journal)
    await restore()
    async with Journal.open(url) as journal, Journal.open(url_of_journal(nats_url, "new")) as copy:
        with pytest.raises(CorruptJournalError, match="calliope copy --renumber"):
            await buy(journal, "refused")
        async with await nats.connect(nats_url) as client:
            await client.jetstream().purge_stream("shop_notes", subject="calliope.shop.n.m")
        await copy_journal(journal, copy, renumber=True)
        await buy(copy, "jam")
        assert await mails(copy) == ["tea", "jam"]
        assert (await copy.snapshots.load_snapshot("order-tea", str)).state == "kept"


async def test_a_dump_from_before_the_first_view_leaves_a_doubt(postgres_url, tmp_path):
    url = url_of_schema(postgres_url, schema := new_schema())
    async with Journal.open(url, keys=tmp_path / "keys.db") as journal:
        restore = await dumped(postgres_url, schema)
        assert not (await remains_of(journal, "ada")).doubts
    await restore()
    async with Journal.open(url, keys=tmp_path / "keys.db") as journal:
        assert "this journal was restored" in str(await remains_of(journal, "ada"))
