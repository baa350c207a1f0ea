"""Journals with deleted replicated events: their stored samples, their copies, and the stores that refuse them."""

import sqlite3
import tarfile
from contextlib import closing
from dataclasses import replace

import psycopg
import pytest

from calliope import Journal
from calliope.copying import CopyRefusedError, back_up, copy_journal, restore
from calliope.errors import EventsRemovedError
from calliope.retention.ledger import ledger_of
from calliope.testing.log_entries import whole_log
from calliope.verification import verify_journal
from replication import Node
from tests.data.stored.write_deletions import MANY_WRITERS, SETTINGS, Noted, stream_of
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.samples import STORED, for_each_sample
from tests.helpers.waiting import until
from tests.integration.journals.sample_journals import postgres_urls, sqlite_urls

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LEFT = ["kept", "newest", "second life", "survivor"]


def unpacked(sample, folder):
    with tarfile.open(sample) as archive:
        archive.extractall(folder / "sample", filter="data")
    return folder / "sample", folder / "store"


async def texts_in(journal: Journal) -> list[str]:
    return sorted([each.data.text async for each in journal.records(types=[Noted], skip_removed=True)])


async def log_of(node: Node) -> bytes:
    return b"".join(each.body for each in await whole_log(node.journal.store))


@for_each_sample("deletions-6.tar.gz")
@pytest.mark.parametrize("urls", [sqlite_urls, postgres_urls])
async def test_a_stored_sample_has_what_was_left_and_completes_its_work(sample, urls, tmp_path):
    settings = replace(SETTINGS, allow_deletions=False, keep_deleted_seconds=1e-6)  # it obeys all the same
    with urls(*unpacked(sample, tmp_path)) as (url, _):
        async with Node.open(url, replica_id="berlin", offline=True, settings=SETTINGS) as node:
            assert await texts_in(node.journal) == LEFT
            page = await node.journal.store.read_stream("chat", after=1, limit=9)
            assert [each.is_blank for each in page.records] == [False, True]
            with pytest.raises(EventsRemovedError):
                await stream_of(node, "cut").query().run_collect()
            (again,) = await stream_of(node, "again").records(skip_removed=True).run_collect()
            assert again.version.to_dict() == MANY_WRITERS | {again._record.writer: 1}
            assert (again._record.writer[-2:], again.is_concurrent) == (".2", False)
            assert any(each.is_thinned for each in await whole_log(node.journal.store))
            assert b"still in the log" in await log_of(node)
            ledger = await ledger_of(node.journal.store)
            (gap,), (*_, last) = ledger.vanished, ledger.vanishings["stored.noted"]
            assert [ledger.vanished_since(gap, head) for head in (last.head, last.head + 1)] == [gap.position, 0]
            assert await node.journal.delete_stream("chat", replicated=True)
        async with Node.open(url, replica_id="berlin", offline=True, settings=settings) as node:
            await node.remove("paris")
            await until(lambda: node._deletions.is_done)
            assert [each for each in (b"still in the log", b"survivor", b"kept") if each in await log_of(node)] == [
                b"kept"
            ]


async def test_a_backup_keeps_the_deletions_and_no_copy_takes_half_of_them(tmp_path):
    with sqlite_urls(*unpacked(STORED / "deletions-6.tar.gz", tmp_path)) as (url, _):
        await back_up(url, tmp_path / "backup")
        await restore(tmp_path / "backup", tmp_path / "restored.db")
        assert verify_journal(tmp_path / "restored.db").is_whole
        async with Journal.open(tmp_path / "restored.db") as restored, Journal.open("memory://") as target:
            assert await texts_in(restored) == LEFT
            with pytest.raises(CopyRefusedError, match="belongs to a replica"):
                await copy_journal(restored, target)
            await copy_journal(restored, target, plain_only=True)
            assert not await target.records(types=[Noted]).run_collect()  # and no cut of the source stops this query


async def test_a_journal_from_an_sql_dump_keeps_the_format_of_deletions(tmp_path):
    with (
        sqlite_urls(*unpacked(STORED / "deletions-6.tar.gz", tmp_path)) as (url, _),
        closing(sqlite3.connect(url)) as source,
        closing(sqlite3.connect(tmp_path / "dumped.db")) as target,
    ):
        target.executescript("\n".join(source.iterdump()))
    async with Journal.open(tmp_path / "dumped.db") as journal:
        assert await texts_in(journal) == LEFT


@pytest.mark.slow
async def test_a_node_on_nats_refuses_to_start_with_deletions():
    with nats.own_server() as server:
        with pytest.raises(ValueError, match="NatsStore cannot delete replicated events"):
            async with Node.open(f"{server.url}/journal", replica_id="berlin", settings=SETTINGS):
                pass
        async with Node.open(f"{server.url}/journal", replica_id="berlin") as node:
            await stream_of(node, "s").persist(Noted("it starts without them"))


async def test_a_role_without_the_rights_is_refused_with_the_grants_that_suffice(postgres_url):
    url = url_of_schema(postgres_url, name := new_schema())
    async with Journal.open(url):
        pass
    with psycopg.connect(postgres_url, autocommit=True) as owner:
        owner.execute(
            f"CREATE ROLE {name} LOGIN; GRANT USAGE ON SCHEMA {name} TO {name}; SET search_path TO {name};"
            f" GRANT SELECT, INSERT ON ALL TABLES IN SCHEMA {name} TO {name};"
            f" GRANT UPDATE ON journal, replica, replica_log, stream_version TO {name};"
            f" GRANT DELETE ON log_entry TO {name};"
            f" GRANT UPDATE, DELETE ON writer, snapshot, crdt_state, replica_fact TO {name}"
        )
        with pytest.raises(ValueError, match="lacks rights") as caught:
            async with Node.open(f"{url}&user={name}", replica_id="berlin", settings=SETTINGS):
                pass
        owner.execute(str(caught.value).partition("run: ")[2])
    async with Node.open(f"{url}&user={name}", replica_id="berlin", settings=SETTINGS) as node:
        await stream_of(node, "s").persist(Noted("gone"), tags="tag", event_id="id")
        assert await node.journal.delete_stream("s", replicated=True)
        await until(lambda: node._deletions.is_done)
        assert b"gone" not in await log_of(node)
