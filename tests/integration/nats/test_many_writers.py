"""The versions of a stream's writers outgrow one message. A write succeeds, or is refused before it is stored."""

from dataclasses import dataclass

import pytest

from calliope import Journal
from calliope.errors import StorageError
from calliope.stores.nats.replica.notes import NatsNotes
from calliope.stores.versioned import log_entry
from calliope.testing.log_entries import events
from crdts import VersionVector
from tests.helpers import nats

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAST = {f"{number:03}".ljust(250, "x"): 1 for number in range(400)}
"""Eleven such versions are more than a message."""


def sales(journal: Journal, replica_id: str, follows: str = "observed"):
    return journal.replicated_event_stream("sales", Sold, replica_id=replica_id, follows=follows)


@dataclass
class Sold:
    receipt: bytes = b""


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
