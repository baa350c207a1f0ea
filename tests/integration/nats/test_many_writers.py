"""The versions of a stream's writers outgrow one message. A write succeeds, or is refused before it is stored."""

import asyncio
import shutil

import msgspec
import pytest

from calliope import Journal
from calliope.errors import StorageError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.replica.notes import NatsNotes
from calliope.stores.nats.replica.replica_writer import NatsReplicaWriter
from calliope.stores.versioned import log_entry
from calliope.testing.log_entries import events
from crdts import VersionVector
from tests.helpers import nats
from tests.integration.nats.growing import Sold, sales
from tests.integration.nats.server_requests import PATIENCE_SECONDS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAST = {f"{number:03}".ljust(250, "x"): 1 for number in range(400)}
"""Eleven such versions are more than a message."""


async def sell(journal: Journal, till: int, past: dict[str, int] = PAST, receipt: bytes = b"") -> None:
    stream = sales(journal, f"till-{till}")
    stream.observe(VersionVector({**past, f"seen-by-{till}": 1}))
    await stream.persist(Sold(receipt))


async def check(journal: Journal, tills: int) -> None:
    """Each writer continues its own version, and a writer that follows the journal descends all of them."""
    again = await sales(journal, "till-1").persist(Sold())
    assert dict(again.version) == {**PAST, "seen-by-1": 1, "till-1": 2}
    expected = {f"{name}-{till}": 1 for till in range(tills) for name in ("till", "seen-by")}
    reply = await sales(journal, "office", "journal").persist(Sold())
    assert dict(reply.version) == {**PAST, **expected, "till-1": 2, "office": 1}
    assert len(await sales(journal, "reader").version()) == tills + 1
    assert len(await sales(journal, "reader").query().run_collect()) == tills + 2


async def test_writes_go_on_when_the_versions_no_longer_fit_into_one_message(url):
    async with Journal.open(url) as one, Journal.open(url) as other:
        for till in range(16):
            await sell(other if till in (5, 13) else one, till)
    async with Journal.open(url) as journal:
        await check(journal, 16)


@pytest.mark.parametrize("written", [0, 1], ids=["before the notes of writers", "after them"])
async def test_the_next_process_completes_a_commit_whose_versions_did_not_fit(url, monkeypatch, written):
    """The first case is also how earlier releases leave such a journal."""
    put_writers = NatsNotes._put_writers

    async def dying(*arguments):
        if written:
            await put_writers(*arguments)
        raise StorageError("the process has died")

    monkeypatch.setattr(NatsNotes, "_put_writers", dying)
    async with Journal.open(url) as journal:
        for till in range(10):
            await sell(journal, till)
        with pytest.raises(StorageError, match="is in the replica's log"):
            await sell(journal, 10)
    monkeypatch.undo()
    async with Journal.open(url) as journal:
        await check(journal, 11)


async def test_a_server_with_larger_messages_keeps_the_note_that_earlier_releases_read(monkeypatch):
    monkeypatch.delattr(NatsNotes, "_put_writers")
    with nats.own_server(more="max_payload: 4MB") as server:
        async with Journal.open(f"{server.url}/sales") as journal:
            for till in range(12):
                await sell(journal, till)
            await check(journal, 12)


async def test_an_event_that_does_not_fit_beside_its_version_is_refused(url):
    longer = {f"{number:04}".ljust(250, "x"): 1 for number in range(1200)}
    async with Journal.open(url) as journal:
        with pytest.raises(StorageError, match=r"version of 1202 writers .* nothing was written. Raise .* max_payload"):
            await sell(journal, 0, longer, bytes(760_000))
        await sell(journal, 0, longer)
    async with Journal.open(url) as journal:
        assert await sales(journal, "reader").query().run_collect() == [Sold()]


async def test_a_writer_that_does_not_fit_into_the_list_is_refused(url):
    names = [f"{number:04}".ljust(255, "x") for number in range(3652)]
    entries = [log_entry("rome~1", number, "events", [events(writer=name)]) for number, name in enumerate(names, 1)]
    async with Journal.open(url) as journal:
        await journal.store.receive(entries[:-1])
        with pytest.raises(StorageError, match=r"list of 3652 writers in stream 's' .* nothing was written"):
            await journal.store.receive(entries[-1:])
        await journal.store.receive([log_entry("oslo~1", 1, "events", [events("s", 2, writer=names[0])])])
    async with Journal.open(url) as journal:
        assert sum((await journal.store.stream_version("s")).values()) == 3652


def reads_of_versions(journal: Journal, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a list that gets the subject of each note on the writers of "sales" that a journal reads to decide."""
    read, store, last, confirmed_versions = [], journal.store, NatsLog.last, NatsNotes.confirmed_versions
    deciding = False

    async def counted(log: NatsLog, subject: str):
        if deciding and subject.startswith(store._subjects.versions.of("sales")):
            read.append(subject)
        return await last(log, subject)

    async def watched(notes: NatsNotes, *arguments):
        nonlocal deciding
        deciding = notes is store._log_reader._notes
        try:
            return await confirmed_versions(notes, *arguments)
        finally:
            deciding = False

    monkeypatch.setattr(NatsLog, "last", counted)
    monkeypatch.setattr(NatsNotes, "confirmed_versions", watched)
    return read


@pytest.mark.parametrize("tills", [5, 16], ids=["in one note", "in a note for each writer"])
async def test_a_commit_to_another_stream_lets_a_writer_read_no_version_again(url, monkeypatch, tills):
    async with Journal.open(url) as one, Journal.open(url) as other:
        for till in range(tills):
            await sell(one, till)
        await sales(other, "web", stream_id="visits").persist(Sold())
        read = reads_of_versions(one, monkeypatch)
        await check(one, tills)
        assert len(read) == 0


async def test_a_commit_to_the_same_stream_lets_a_writer_read_only_the_new_version(url, monkeypatch):
    async with Journal.open(url) as one, Journal.open(url) as other:
        for till in range(16):
            await sell(one, till)
        await sell(other, 3, {**PAST, "news": 1})
        read = reads_of_versions(one, monkeypatch)
        assert (await sales(one, "office", "journal").persist(Sold())).version["news"] == 1
        subjects = one.store._subjects
        assert read == [subjects.versions.of("sales"), subjects.of_writer("sales", "till-3")]


async def test_a_writer_that_is_overtaken_again_and_again_reads_each_version_once(url, monkeypatch):
    async with Journal.open(url) as journal:
        for till in range(16):
            await sell(journal, till)
    stored, losses = NatsReplicaWriter._stored, iter(range(3))

    async def overtaken(*arguments):
        return await stored(*arguments) if next(losses, None) is None else None

    async with Journal.open(url) as journal:
        read = reads_of_versions(journal, monkeypatch)
        monkeypatch.setattr(NatsReplicaWriter, "_stored", overtaken)
        await check(journal, 16)
        assert len(read) == 1 + 16


async def test_a_writer_sees_a_new_version_among_more_commits_than_it_reads(url, monkeypatch):
    monkeypatch.setattr("calliope.stores.nats.replica.replica_writer.FOREIGN_LOG_BYTES_MAX", 1)
    monkeypatch.setattr(NatsReplicaWriter, "look", lambda _: None)
    async with Journal.open(url) as one, Journal.open(url) as other:
        await sell(one, 0)
        await sales(other, "web", stream_id="visits").persist(Sold())
        await sell(other, 1)
        assert (await sales(one, "office", "journal").persist(Sold())).version["seen-by-1"] == 1


async def test_the_versions_of_more_streams_than_are_kept_are_read_again(url, monkeypatch):
    monkeypatch.setattr("calliope.stores.nats.replica.known_versions.STREAMS_KNOWN_MAX", 1)
    async with Journal.open(url) as one, Journal.open(url) as other:
        for turn in range(1, 5):
            tills = [sales(one if turn % 2 else other, "till", stream_id=name) for name in "abc"]
            replies = await asyncio.gather(*[till.persist(Sold()) for till in tills])
            assert [dict(reply.version) for reply in replies] == [{"till": turn}] * 3


async def test_a_writer_forgets_the_versions_that_the_server_has_lost(tmp_path):
    def entry(seen: str):
        return log_entry("rome~1", 1, "events", [msgspec.structs.replace(events("sales"), observed={seen: 1})])

    with nats.own_server() as server:
        url = f"{server.url}/shop?timeout={PATIENCE_SECONDS}"
        async with Journal.open(url) as journal:
            server.stop()
            shutil.copytree(server.data, tmp_path / "backup")
            server.start()
            await journal.store.receive([entry("lost")])
            server.stop()
            shutil.rmtree(server.data)
            shutil.copytree(tmp_path / "backup", server.data)
            server.start()
            async with Journal.open(url) as other:
                await other.store.receive([entry("kept")])
            await journal.store._learn_log()
            version = (await sales(journal, "office", "journal").persist(Sold())).version
            assert (version["kept"], version["lost"]) == (1, 0)
