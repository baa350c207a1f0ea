"""`forget` reaches every replica, and leaves nothing from which a key could be recovered."""

import logging
from shutil import rmtree

import anyio
import pytest

from calliope.domain import Decider, InMemory, Projection, Repository, all_stand
from calliope.personal import KeyFile
from replication.engine.compression import Compressor
from replication.transports.memory import MemoryConnection
from tests.unit.personal.people import ADA, GRACE, Happened, MessageSent, Registered, files_with
from tests.unit.personal.replicas import agree, can_be_recovered, emails, has_forgotten, people, secret_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]


@pytest.mark.slow
async def test_no_file_log_or_message_reveals_a_forgotten_person(cluster, monkeypatch, caplog):
    messages, send = [], MemoryConnection.send
    monkeypatch.setattr(MemoryConnection, "send", lambda self, data: messages.append(data) or send(self, data))
    monkeypatch.setattr(Compressor, "compressed", lambda _self, _message, data: data)  # so that `seen` can be searched
    caplog.set_level(logging.DEBUG)
    cluster.network.cut("a", "b")
    async with cluster.node("hub", keys=None), cluster.node("a", "hub") as a:
        async with cluster.node("b", "hub") as b:
            await people(a).persist(BOTH)
            assert await emails(b, 2) == [ADA, GRACE]
            ada, grace = await secret_of("ada", b.journal), await secret_of("grace", b.journal)
        cluster.back_up("b/journal")
        async with cluster.node("b", "hub") as b:
            assert await b.journal.forget("ada", "unknown") == 1
            await has_forgotten(a)
            assert await emails(a, 2) == await emails(b, 2) == ["", GRACE]
    assert not await can_be_recovered(ada, cluster.folder)
    assert await can_be_recovered(grace, cluster.folder)
    assert not files_with(ADA, cluster.folder)
    seen = b"".join(messages) + caplog.text.encode()
    assert b"envelope" in seen
    assert not any(form in seen for form in (ADA.encode(), ada, ada.hex().encode()))


@pytest.mark.slow
async def test_a_key_that_an_offline_replica_made_meanwhile_is_destroyed(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await agree(b, a)
        assert await a.journal.forget("ada") == 0
    async with cluster.node("b") as b, cluster.node("c", "b") as c:
        await people(b).persist(BOTH)
        assert await emails(c, 2) == [ADA, GRACE]
        ada = await secret_of("ada", c.journal)
    rmtree(cluster.folder / "b")  # the maker never hears of it
    async with cluster.node("a") as a, cluster.node("c", "a") as c:
        await has_forgotten(c)
        assert await emails(a, 2) == await emails(c, 2) == ["", GRACE]
        await agree(a, c)
    assert not await can_be_recovered(ada, cluster.folder)


@pytest.mark.parametrize("part", ["b", "b/journal", "b/keys"])
@pytest.mark.slow
async def test_a_restored_replica_forgets_again_and_keeps_what_came_later(cluster, part):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await people(a).persist(BOTH)
            await emails(b, 2)
            ada = await secret_of("ada", b.journal)
        cluster.back_up(part)
        await a.journal.forget("ada")
        async with cluster.node("b", "a") as b:
            await has_forgotten(b)
            await people(b).persist(Registered("ada", "returned"))
            await emails(a, 3)
        cluster.restore(part)
        async with cluster.node("b", "a") as b:
            await has_forgotten(b)
            assert await emails(b, 3) == await emails(a, 3) == ["", GRACE, "returned"]
    assert not await can_be_recovered(ada, cluster.folder)


@pytest.mark.slow
async def test_plain_streams_of_other_replicas_forget_once(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await b.journal.event_stream("local", Happened).persist(BOTH)
        cluster.back_up("b/journal")
        await a.journal.forget("ada")
        async with cluster.node("b", "a") as b:
            await has_forgotten(b)
            assert await b.journal.event_stream("local", Happened).query().run_first() == Registered("ada", "")
        cluster.restore("b/journal")
        async with cluster.journal("b") as journal:
            await journal.event_stream("local", Happened).persist(Registered("ada", "returned"))
        async with cluster.node("b", "a") as b:
            await has_forgotten(b)
            events = await b.journal.event_stream("local", Happened).query().run_collect()
            assert [event.email for event in events] == ["", GRACE, "returned"]


@pytest.mark.slow
async def test_views_aggregates_and_snapshots_of_other_replicas_forget(cluster):
    decider = Decider((), lambda command, state: command, lambda state, event: (*state, event.email))
    async with cluster.node("a") as a, cluster.node("b", "a") as b:
        here, there = (
            Repository(node.journal, decider, Registered, replica_id=node.replica_id, conflict_policy=all_stand)
            for node in (a, b)
        )
        await here.execute("people", BOTH)
        await emails(b, 2)
        assert (await there.load("people")).state == (ADA, GRACE)
        for name in ("people", "other"):
            await b.journal.snapshots.save_snapshot(name, [ADA], sequence_number=2)
            assert await b.journal.snapshots.load_snapshot(name, list[str])
        target = InMemory(list)
        projection = Projection("emails", b.journal, target)
        projection.on(Registered)(lambda record, view: view.append(record.data.email))
        await projection.catch_up()
        assert target.view == [ADA, GRACE]
        await a.journal.forget("ada")
        await has_forgotten(b)
        await projection.catch_up()
        assert target.view == ["", GRACE]
        assert (await there.load("people")).state == ("", GRACE)
        for name in ("people", "other"):
            assert await b.journal.snapshots.load_snapshot(name, list[str]) is None


@pytest.mark.slow
async def test_a_program_beside_the_node_writes_and_forgets(cluster):
    async with cluster.journal("a") as journal, cluster.node("a"), cluster.node("b", "a") as b:
        stream = journal.replicated_event_stream("people", Happened, replica_id="worker", follows="observed")
        await stream.persist(MessageSent("ada", "grace", "hello"))
        assert (await people(b).live_query().run_first()).text == "hello"
        await journal.forget("grace")
        await has_forgotten(b)
        assert (await people(b).query().run_first()).text == ""


@pytest.mark.slow
async def test_a_notice_that_arrived_without_keys_counts_when_they_are_back(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await people(b).persist(BOTH)
        await people(a).persist(BOTH[0])
        await a.journal.forget("ada")
        async with cluster.node("b", "a", keys=None) as b:
            await agree(b, a)
    for read_only in (True, False):
        async with cluster.journal("b", read_only=read_only) as journal:
            assert [record.data.email async for record in journal.records(prefix="people", event_type=Happened)] == [
                "",
                GRACE,
                "",
            ]


@pytest.mark.slow
async def test_a_node_forgets_when_its_store_of_keys_works_again(cluster, caplog):
    destroyed = anyio.Event()

    class FailsOnce(KeyFile):
        has_failed = False

        def destroy(self, key_ids):
            if not self.has_failed:
                self.has_failed = True
                raise OSError("the vault is away")
            super().destroy(key_ids)
            anyio.from_thread.run_sync(destroyed.set)

    with FailsOnce(":memory:") as keys:
        async with cluster.node("a") as a, cluster.node("b", "a", keys=keys) as b:
            await people(b).persist(BOTH)
            await a.journal.forget("ada")
            await destroyed.wait()
            await has_forgotten(b)
            assert await emails(b, 2) == ["", GRACE]
    assert "the vault is away" in caplog.text
