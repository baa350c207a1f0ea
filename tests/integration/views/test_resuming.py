"""A rebuild goes on after a stop or a lost connection, and starts from zero if its copy could be wrong."""

import asyncio
import json
import logging
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from calliope import Journal
from calliope.domain import InMemory, Projection, ProjectionParkedError, SqlView
from calliope.domain.projections.rebuilds import verify
from calliope.domain.views.engines.postgres import schema_beside
from calliope.domain.views.switching import postgres_switch
from tests.integration.views.shop import SALE, WIDER, Sold, insert, on_postgres, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "kept-copy-1.json"
CUT = (
    "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
    " WHERE datname = current_database() AND pid <> pg_backend_pid()"
)
COPY = schema_beside("public", "sales")


@pytest.fixture(autouse=True)
async def _deployed(shop, caplog):
    caplog.set_level(logging.INFO, "calliope")
    await shop.sell("acme", 3, 4)
    await shop.deploy()


@asynccontextmanager
async def second_version(shop, handler, *definitions, **options):
    options = {"version": 2, "batch": 1, "resume_rebuilds": True, **options}
    async with shop.projection(*definitions or [WIDER], handler=handler, **options) as projection:
        yield projection


async def interrupt(shop, *definitions, at=3, cancels=False, **options):
    reached = asyncio.Event()

    async def handle(record, rows):
        insert(record, rows)
        if record.data.n == at:
            reached.set()
            await asyncio.Event().wait()

    with suppress(LookupError):
        async with second_version(shop, handle, *definitions, **options) as projection, projection.running():
            await asyncio.wait_for(reached.wait(), 60)
            if cancels:
                raise LookupError


async def finish(shop, *definitions, **options):
    """Return the events that the rest of the rebuild handles."""
    handled = []

    def handle(record, rows):
        handled.append(record.data.n)
        insert(record, rows)

    async with second_version(shop, handle, *definitions, **options) as projection:
        await projection.catch_up()
        rest = handled.copy()
        assert not await copies(shop)
        assert await projection.verify() == []
    return rest


async def copies(shop):
    if shop.engine is None:
        return sorted(shop.database.parent.glob("*-rebuild-*"))
    return await shop.sql(f"SELECT 1 FROM pg_namespace WHERE nspname = '{COPY}'")


async def test_a_rebuild_continues_after_a_stop_and_a_cancellation(shop, caplog):
    definitions = WIDER, "INSERT INTO sale (n) VALUES (0)"
    await interrupt(shop, *definitions, at=2)
    await interrupt(shop, *definitions, cancels=True)
    await shop.sell("acme", 5)
    await shop.deploy()
    assert await finish(shop, *definitions) == [3, 4, 5]
    assert caplog.text.count("continues its rebuild") == 2
    assert {record.levelname for record in caplog.records} == {"INFO"}


@pytest.mark.parametrize(
    ("definition", "options", "reason"),
    [
        (WIDER, {"version": 3}, "its version has changed"),
        (WIDER.replace("extra TEXT", "extra TEXT DEFAULT 'x'"), {}, "its definitions have changed"),
        (WIDER, {"prefix": "acme"}, "it selects other events"),
    ],
    ids=["version", "definitions", "selection"],
)
async def test_other_code_starts_from_zero(shop, caplog, definition, options, reason):
    await interrupt(shop)
    assert (await finish(shop, definition, **options))[0] == 1
    assert f"from zero, because {reason}" in caplog.text


@on_sqlite
async def test_another_journal_starts_from_zero(shop, caplog):
    await interrupt(shop)
    async with Journal.open("memory://") as shop.journal:
        await shop.sell("acme", 5, 6, 7)
        assert await finish(shop) == [5, 6, 7]
    assert "the journal lacks events of its copy" in caplog.text


@on_sqlite
async def test_a_concurrent_event_starts_from_zero(shop, caplog):
    ana, ben = (
        shop.journal.replicated_event_stream("both", Sold, replica_id=each, follows="observed")
        for each in ("ana", "ben")
    )
    await ben.persist(Sold(5))
    await shop.sell("acme", 6)
    await interrupt(shop, at=6)
    await ana.persist(Sold(7))
    assert sorted((await finish(shop))[-7:]) == [1, 2, 3, 4, 5, 6, 7]
    assert "because it has concurrent events" in caplog.text


async def test_no_copy_stays_by_default_or_after_a_parked_event(shop):
    await interrupt(shop, resume_rebuilds=False)
    assert not await copies(shop)
    await interrupt(shop)
    async with second_version(shop, lambda record, rows: 1 / 0) as projection:
        with pytest.raises(ProjectionParkedError):
            await projection.catch_up()
    assert not await copies(shop)


@on_postgres
async def test_an_unlogged_copy_does_not_stay(shop, caplog):
    await shop.sql("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert')")
    await interrupt(shop)
    assert not await copies(shop)
    assert "its database publishes all tables" in caplog.text


@on_sqlite
async def test_the_fingerprint_is_that_of_the_stored_sample(shop):
    await interrupt(shop)
    async with SqlView((await copies(shop))[0]) as copy:
        assert await copy.lineage("") == json.loads(SAMPLE.read_text())["lineage"]


@on_sqlite
async def test_other_targets_are_refused(shop):
    with pytest.raises(TypeError, match=r"needs a SqlView .* not this InMemory"):
        Projection("sales", shop.journal, InMemory(list), resume_rebuilds=True)


@on_postgres
@pytest.mark.parametrize("when", ["filling", "ending"])
@pytest.mark.parametrize("copy", ["stays", "is dropped", pytest.param("is taken", marks=pytest.mark.release_check)])
async def test_verify_and_rebuild_outlast_a_lost_connection(shop, monkeypatch, when, copy):
    meanwhile = {
        "stays": "SELECT 1",
        "is dropped": f"DROP SCHEMA {COPY} CASCADE",
        "is taken": f"UPDATE {COPY}.calliope_projection SET view_id = 'other', position = 0",
    }
    cuts = []

    async def cut(now):
        if now == when and cuts:
            await shop.sql(cuts.pop(), meanwhile[copy])

    async def handle(record, rows):
        insert(record, rows)
        if record.data.n == 3:
            await cut("filling")

    def after_cut(work):
        async def call(*arguments):
            await cut("ending")
            return await work(*arguments)

        return call

    monkeypatch.setattr(verify, "_compare", after_cut(verify._compare))
    monkeypatch.setattr(postgres_switch, "_exchange", after_cut(postgres_switch._exchange))
    await shop.sql("DELETE FROM sale WHERE n = 1")
    async with asyncio.timeout(120), shop.projection(SALE, handler=handle, batch=2) as projection:
        cuts.append(CUT)
        assert [(each.missing, each.unexpected) for each in await projection.verify()] == [(1, 0)]
        cuts.append(CUT)
        await projection.rebuild()
    assert await shop.sql("SELECT n FROM sale ORDER BY n") == [(1,), (2,), (3,), (4,)]
    assert not cuts
    assert not await copies(shop)
