"""Keys reach every replica that has a store for them, and readers wait for a key that is late."""

import io
from shutil import rmtree

import anyio
import pytest
from click.testing import CliRunner
from msgspec import json

from calliope import KeyPendingError, KeyStoreError, UntypedEvent
from calliope.domain import EVERY_SITE, InMemory, ProcessManager, Projection, Receptor, Send
from calliope.event_log import export_json_lines
from calliope.shared_keys import shared_keys
from calliope.shared_keys.events import KeysWanted, PeopleForgotten, StoredKeyEvent, new_key, person_of
from calliope.shared_keys.stream import STREAM_ID, WRITER_PREFIX, replica_id_of
from replication.commands.application import application
from tests.helpers.waiting import until
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered
from tests.unit.personal.replicas import PATIENCE, agree, emails, envelopes, people
from tests.unit.personal.welcoming import WELCOMING, Reminded, Welcome

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]


@pytest.fixture
async def early(cluster, monkeypatch):
    """Node b, which has the events of a but not their keys. Node a is switched off."""
    monkeypatch.setattr(shared_keys, "WAIT_SECONDS", 0.01)
    async with cluster.node("a") as a, cluster.node("b", "a", keys=None):
        await people(a).persist([Moved("ada", "GB"), *BOTH])
        await a.wait_until_held(2, PATIENCE)
    async with cluster.node("b") as b:
        yield b


async def logged(text, caplog):
    await until(lambda: text in caplog.text)


@pytest.mark.slow
async def test_a_query_reports_a_late_key_after_the_events_before_it(early):
    seen = []
    with pytest.raises(KeyPendingError, match="has not arrived"):
        await people(early).query().run_for_each(seen.append)
    assert seen == [Moved("ada", "GB")]


@pytest.mark.slow
async def test_a_live_query_and_a_projection_wait_for_a_late_key(cluster, early, caplog):
    target, seen = InMemory(list), []
    projection = Projection("emails", early.journal, target)
    projection.on(Registered)(lambda record, view: view.append(record.data.email))
    async with projection.running(), anyio.create_task_group() as tasks:
        tasks.start_soon(people(early).live_query(1).take(2).run_for_each, seen.append)
        await logged("a live query waits", caplog)
        await logged("KeyPendingError", caplog)
        assert (await projection.status()).parked is None
        async with cluster.node("a", "b"):
            last = await people(early).live_records(2).run_first()
        await projection.wait_for(last.position, timeout=PATIENCE)
    assert (target.view, seen) == ([ADA, GRACE], BOTH)


@pytest.mark.parametrize("kind", [Receptor, ProcessManager])
@pytest.mark.slow
async def test_a_follower_waits_for_a_late_key(cluster, early, caplog, kind):
    addresses, done = set(), anyio.Event()

    async def deliver(stream_id, command, /, *, command_id):
        addresses.add(command.address)
        if len(addresses) == 2:
            done.set()

    def react(record):
        return Send(Welcome(record.data.customer_id, record.data.email), to="mails")

    logic = react if kind is Receptor else WELCOMING
    follower = kind(
        early.journal, "mails", logic, events=Registered | Reminded, commands=Welcome, deliver=deliver, home=EVERY_SITE
    )
    async with follower.running():
        await logged("waits", caplog)
        async with cluster.node("a", "b"):
            await done.wait()
    assert addresses == {ADA, GRACE}
    assert await early.journal.records(types="calliope.event-parked").run_collect() == []


@pytest.mark.slow
async def test_writers_and_snapshots_do_not_wait_for_a_late_key(early):
    reply = await people(early).persist(Registered("ada", "new"))
    assert reply.records[0].data.email == "new"
    with pytest.raises(KeyPendingError):
        _ = reply.concurrent_updates
    await early.journal.snapshots.save_snapshot("people", ["new"], sequence_number=4)
    assert (await early.journal.snapshots.load_snapshot("people", list[str])).state == ["new"]


@pytest.mark.slow
async def test_forget_ends_the_wait_for_a_key_that_is_lost(early, caplog):
    seen = []
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(people(early).live_query(1).take(1).run_for_each, seen.append)
        await logged("a live query waits", caplog)
        assert await early.journal.forget("ada") == 1
    assert seen == [Registered("ada", "")]


@pytest.mark.slow
async def test_a_quorum_holds_the_keys_and_passes_them_on(cluster):
    async with cluster.node("a") as a:
        await people(a).persist(BOTH)
        async with cluster.node("b", "a"):
            await a.wait_until_held(2, PATIENCE)
    async with cluster.node("b"), cluster.node("c", "b") as c:
        assert await emails(c, 2) == [ADA, GRACE]


@pytest.mark.slow
async def test_a_replica_that_lost_its_keys_receives_them_again(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await people(b).persist(BOTH)
            await emails(a, 2)
        rmtree(cluster.folder / "b" / "keys")
        async with cluster.node("b", "a") as b:
            assert await emails(b, 2) == [ADA, GRACE]


@pytest.mark.slow
async def test_a_removed_replica_is_sent_no_more_keys(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await agree(b, a)
        await a.remove("b")
        await people(a).persist(BOTH)
        assert await envelopes(a.journal) == []


@pytest.mark.slow
async def test_foreign_and_invalid_events_in_the_stream_of_keys_are_ignored(cluster, caplog):
    async with cluster.node("a") as a:
        await people(a).persist(BOTH[0])
        journal, shared = a.journal, a.journal.shared_keys
        foreign = [shared.announcement("client", new_key()), PeopleForgotten(bytes(16), (person_of("ada"),))]
        stored = [StoredKeyEvent(json.decode(json.encode(event))) for event in foreign]
        await journal.replicated_event_stream(STREAM_ID, StoredKeyEvent, replica_id="a", follows="observed").persist(
            stored
        )
        await shared.stream.write([KeysWanted("b", bytes(16), bytes(32))], "b")
        untyped = journal.replicated_event_stream(
            STREAM_ID, UntypedEvent, replica_id=WRITER_PREFIX + "b", follows="observed"
        )
        await untyped.persist(UntypedEvent("calliope.keys", {"content": {"type": "made", "keys": 7}}))
        await people(a).persist(BOTH[1])
        assert await emails(a, 2) == [ADA, GRACE]
        assert await envelopes(journal) == []
    assert all(text in caplog.text for text in ("is reserved", "invalid public key", "cannot be read"))


@pytest.mark.slow
async def test_only_a_new_person_adds_to_the_stream_of_keys(cluster):
    async with cluster.journal("a") as journal:
        stream = journal.replicated_event_stream("people", Happened, replica_id="a", follows="observed")
        with pytest.raises(ValueError, match="the name of a person"):
            await stream.persist([BOTH[0], Registered("x" * 513, ADA)])
        assert await journal.streams().run_collect() == []
        async with anyio.create_task_group() as tasks:
            for _ in range(20):
                tasks.start_soon(stream.persist, BOTH)
        await stream.persist(Moved("alan", "GB"))
        assert (journal.shared_keys.through, len(journal.shared_keys.ledger.keys)) == (1, 2)
        assert replica_id_of(journal.store) == "a"


@pytest.mark.slow
async def test_people_in_the_imported_export_of_a_replica_can_be_forgotten(cluster):
    text = io.StringIO()
    async with cluster.node("a") as a:
        await people(a).persist(BOTH)
        await export_json_lines(a.journal.records(event_type=UntypedEvent), text)
    rmtree(cluster.folder / "a" / "journal")
    (cluster.folder / "log.jsonl").write_text(text.getvalue())
    arguments = ["import", str(cluster.folder / "log.jsonl"), "--into", str(cluster.file("a", "journal"))]
    assert (await anyio.to_thread.run_sync(CliRunner().invoke, application, arguments)).exit_code == 0
    async with cluster.journal("a") as journal:
        assert await journal.forget("ada") == 1
        assert [event.email async for event in journal.event_stream("people", Happened).query()] == ["", GRACE]
    async with cluster.node("a") as a:
        assert await a.journal.forget("ada", "grace") == 1
        assert [event.email async for event in a.journal.event_stream("people", Happened).query()] == ["", ""]


async def test_a_node_without_keys_refuses_to_write_personal_data(cluster):
    async with cluster.node("a", keys=None) as a:
        with pytest.raises(KeyStoreError, match="open the journal with its keys"):
            await people(a).persist(BOTH)
        assert await a.journal.streams().run_collect() == []
