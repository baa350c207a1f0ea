"""`Documents` as an ASGI application: editors, rights, presence and bad input."""

import anyio
import pytest
from pycrdt import Doc, Map, Text, write_var_uint

from calliope import Journal, StorageError
from calliope.web.documents import DocumentError, Documents, connection, document
from calliope.web.documents.journal_shelf import JournalShelf
from tests.helpers.waiting import until
from tests.integration.documents.editors import append, as_asked, editor, framed, running, text_of

pytestmark = pytest.mark.anyio

PRESENCE_ID = "calliope:document-presence:plan"


async def test_editors_and_python_see_each_others_changes():
    async with running() as documents, editor(documents) as ada, editor(documents) as bob:
        await ada.type("one 😀")
        await bob.receive_until(lambda: bob.text == "one 😀")
        assert await text_of(documents) == "one 😀"
        await append(documents, " two")
        await ada.receive_until(lambda: ada.text == "one 😀 two")
        async with editor(documents) as late, editor(documents, "other") as elsewhere:
            assert (late.text, elsewhere.text) == ("one 😀 two", "")
        assert await documents.names() == ["plan"]


async def test_a_change_that_cannot_be_stored_is_shown_to_no_other_editor(monkeypatch):
    async def fail(*_, **__):
        raise StorageError("the disk is away")

    async with running() as documents, editor(documents) as ada, editor(documents) as bob:
        monkeypatch.setattr(JournalShelf, "add", fail)
        await ada.type("lost")
        assert (await ada.closed(), await bob.closed(), bob.text) == (1011, 1011, "")


async def test_the_last_change_of_an_editor_that_leaves_is_stored_before_the_server_stops(tmp_path):
    async with running(tmp_path / "j.db") as documents, editor(documents) as ada:
        await ada.type("bye")
    async with Journal.open(tmp_path / "j.db") as journal:
        assert await text_of(Documents(journal)) == "bye"


async def test_workers_share_changes_through_compactions_and_presence_adds_no_event(tmp_path, monkeypatch):
    monkeypatch.setattr(document, "CHANGES_MAX", 4)
    path = tmp_path / "j.db"
    async with running(path) as first, running(path) as second, editor(first) as ada, Journal.open(path) as journal:
        await ada.show(1, 1, {"name": "Ada"})
        async with editor(second) as bob:
            await bob.show(2, 1, {"name": "Bob"})
            for each in (ada, bob):
                await each.receive_until(lambda each=each: each.present == {1: {"name": "Ada"}, 2: {"name": "Bob"}})
            assert await journal.head() == 0
            for count in range(1, 21):
                await ada.type("a")
                await bob.type("b")
                await ada.receive_until(lambda count=count: len(ada.text) == 2 * count)
            await bob.receive_until(lambda: bob.text == ada.text)
        await ada.receive_until(lambda: list(ada.present) == [1])
        assert await text_of(second) == ada.text
        assert len(await journal.records(prefix="calliope:document:").run_collect()) < 20


async def test_a_client_that_connects_is_made_to_raise_its_clock_because_another_worker_may_have_ended_it():
    async with running() as documents, editor(documents) as ada:
        ada.present[1] = {"name": "before"}
        await ada.show(1, 5, {"name": "Ada"})
        await ada.receive_until(lambda: ada.present != {1: {"name": "before"}})
        assert not ada.present
        await ada.show(1, 6, {"name": "Ada"})
        await ada.sync()
        assert ada.present == {1: {"name": "Ada"}}


async def test_a_client_that_reconnects_learns_that_its_presence_had_ended():
    async with running() as documents, editor(documents) as bob:
        async with editor(documents) as ada:
            await ada.show(1, 5, {"name": "half an emoji: \ud83d"})
            await bob.receive_until(lambda: 1 in bob.present)
            await bob.show(1, 5, None)  # y-websocket sends this when it has not heard of a client
            await bob.sync()
            assert 1 in bob.present
        await bob.receive_until(lambda: not bob.present)
        async with editor(documents) as ada:
            ada.present[1] = {}
            await ada.show(1, 5, {})
            await ada.receive_until(lambda: not ada.present)


async def test_the_changes_of_a_reader_are_neither_stored_nor_passed_on():
    async with running() as documents, editor(documents) as ada, editor(documents, user="read") as reader:
        await reader.type("x")
        await reader.send(framed(b"\0\1", reader.doc.get_update()))
        await reader.receive_until(lambda: len(reader.denials) == 2)
        await ada.type("a")
        await reader.receive_until(lambda: "a" in reader.text)
        await ada.sync()
        assert ada.text == await text_of(documents) == "a"


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"user": ""}, 4403),
        ({"user": "expired"}, 4001),
        ({"user": "admin"}, 1011),
        ({"origin": "https://evil.test"}, 403),
        ({"origin": "null"}, 403),
        ({"origin": "https://notes.test"}, None),
        ({"origin": "https://app.test"}, None),
        ({"name": ""}, 4400),
        ({"name": "a\0"}, 4400),
        ({"name": "é" * 129}, 4400),
        ({"name": "\ufffd", "raw_name": "%ff"}, 4400),
    ],
)
async def test_a_client_without_a_right_or_a_valid_name_gets_nothing(options, code):
    async with running(origins=["https://app.test"]) as documents:
        await append(documents, "secret")
        async with editor(documents, **options) as client:
            assert (client.code, client.text) == (code, "" if code else "secret")


@pytest.mark.parametrize("listed", ["https://app.test:443", "https://App.test/"])
async def test_a_listed_origin_is_compared_as_browsers_write_it(listed):
    async with running(origins=[listed]) as documents, editor(documents, origin="https://app.test") as client:
        assert client.code is None


@pytest.mark.parametrize("name", ["a/b", "../x", "calliope:removed", "a%2Fb ?#'\n", "-saved:plan"])
async def test_a_name_is_only_text(name):
    async with running() as documents, editor(documents, name) as ada, editor(documents, name) as bob:
        await ada.type("a")
        await bob.receive_until(lambda: bob.text)
        assert await documents.names() == [name]


@pytest.mark.parametrize(("later", "code"), [(None, 4403), ("expired", 4001), ("read", None)])
async def test_a_withdrawn_right_ends_the_connection_and_the_next_one_decides(later, code):
    rights = ["write"]

    async def access(scope, name):
        return rights[-1]

    async with running(access=access, recheck_seconds=0.01) as documents, editor(documents) as ada:
        rights.append(later)
        assert await ada.closed() == 1012
        async with editor(documents) as again:
            assert again.code == code


def update_of(content: bytes, place: bytes = b"\1\4text", info: int = 4) -> bytes:
    return framed(b"\0\2", b"\1\1\7\0" + bytes([info]) + place + content + b"\0")


BAD = {
    "text": "hello",
    "empty": b"",
    "unknown kind": b"\x09\0",
    "cut off": update_of(b"\1a")[:-2],
    "more bytes": update_of(b"\1a\0"),
    "not UTF-8": update_of(b"\1\xff"),
    "no letters": update_of(b"\0"),
    "its own neighbour": update_of(b"\1a", b"\7\0", 0x84),
    "a letter as the parent": update_of(b"\1a", b"\0\1\0"),
    "deep": update_of(b"\1" + b"\x75\1" * 100_000 + b"\x7e", info=8),
    "a BigInt that would become a number": update_of(b"\1\x7a" + (2**60).to_bytes(8, "big"), info=8),
    "huge count": framed(b"\0\2", b"\xff\xff\xff\xff\x0f"),
    "state vector": framed(b"\0\0", b"\xff\xff\xff\xff\x0f"),
    "presence": framed(b"\1", b"\1\1\1\3{}"),
}


@pytest.mark.parametrize("kind", [*BAD, "too large"])
async def test_a_bad_message_ends_only_its_connection(kind):
    async with running() as documents, editor(documents) as ada, editor(documents) as bad:
        ada.doc = Doc(client_id=1)
        await ada.type("a")
        await bad.receive_until(lambda: bad.text == "a")
        await bad.send(BAD.get(kind, bytes(8 * 2**20 + 1)))
        assert await bad.closed() == (4400 if kind in BAD else 4413)
        await append(documents, "b")
        await ada.receive_until(lambda: ada.text == "ab")


async def test_a_large_change_is_stored_in_parts_and_a_full_document_refuses_more(monkeypatch):
    monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 3_000_000)
    async with running() as documents, editor(documents) as ada, editor(documents) as bob:
        await ada.type("x" * 2_000_000)
        await bob.receive_until(lambda: len(bob.text) == 2_000_000)
        await bob.type("y" * 2_000_000)
        assert await bob.closed() == 4413
        assert await text_of(documents) == ada.text


@pytest.mark.parametrize("head", [b"\0\1", b"\0\2"], ids=["answer", "update"])
async def test_deletions_of_unknown_items_cannot_overfill_a_document(monkeypatch, head):
    monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 1_000)
    ranges = b"".join(write_var_uint(2 * clock) + b"\1" for clock in range(1_000))
    async with running() as documents, editor(documents) as ada:
        await ada.send(framed(head, b"\0\1\7" + write_var_uint(1_000) + ranges))
        await ada.sync()
        assert ada.code == 4413
        assert await documents.names() == []


async def test_an_overfull_document_takes_only_deletions_that_do_not_enlarge_it(monkeypatch):
    async def delete(documents, *places):
        async with documents.edit("plan") as doc:
            for place in places:
                del doc.get("text", type=Text)[place]

    async with running() as documents:
        await append(documents, "x" * 2_000)
        monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 1_000)
        with pytest.raises(DocumentError, match="at most 1000 bytes"):
            await delete(documents, *range(100))  # every second letter: each one divides an item
        await delete(documents, slice(0, 200))
        async with editor(documents) as ada:
            del ada.doc.get("text", type=Text)[:200]
            await ada.send(framed(b"\0\2", ada.doc.get_update(ada.doc.get_state())))
        await until(lambda: has_length(documents, 1_600))


async def has_length(documents, length):
    return len(await text_of(documents)) == length


async def test_a_client_that_does_not_read_delays_no_other_and_is_disconnected(monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 5_000)
    async with running() as documents, editor(documents, buffer=0) as slow, editor(documents) as ada:
        for count in range(1, 11):
            await append(documents, "x" * 1_000)
            await ada.receive_until(lambda count=count: len(ada.text) == 1_000 * count)
        assert await slow.closed() == 1013


async def test_connecting_stores_nothing():
    async with Journal.open("memory://") as journal:
        documents = Documents(journal, access=as_asked)
        async with documents.edit("plan") as doc:
            doc["text"], doc["form"] = Text("abc"), Map({"a": 1})
            del doc["text"][1]
        head = await journal.head()
        async with documents.running(), editor(documents) as ada:
            await ada.send(framed(b"\0\1", ada.doc.get_update(ada.doc.get_state())))
        assert await journal.head() == head


async def test_deleting_and_stopping_disconnect_editors():
    documents = Documents(lambda: Journal.open("memory://"), access=as_asked)
    has_stopped = anyio.Event()

    async def stay(task_status):
        async with editor(documents, "other") as bob:
            task_status.started()
            assert await bob.closed() == 1012
            has_stopped.set()

    async with anyio.create_task_group() as tasks, documents.running():
        await tasks.start(stay)
        await append(documents, "a")
        async with editor(documents) as ada:
            assert await documents.delete("plan")
            assert await ada.closed() == 4410
        async with editor(documents) as late:
            assert late.code == 4410
    assert has_stopped.is_set()


async def test_deleting_removes_the_presence_that_a_killed_worker_has_left():
    async with Journal.open("memory://") as journal:
        await JournalShelf(journal).exchange_presence(PRESENCE_ID, b"Ada", is_new=True)
        assert await journal.store.list_snapshots(PRESENCE_ID)
        await Documents(journal).delete("plan")
        assert not await journal.store.list_snapshots(PRESENCE_ID)


async def test_presence_that_is_stored_during_a_deletion_does_not_stay(monkeypatch):
    exchange, is_storing = JournalShelf.exchange_presence, anyio.Event()

    async def unseen(list_id):
        return []  # a read can overtake that write

    async def late(shelf, list_id, own, *, is_new):
        if b"Ada" in own:
            is_storing.set()
            try:
                await anyio.sleep_forever()
            finally:  # a write that has begun completes although its caller is cancelled
                with anyio.CancelScope(shield=True):
                    await exchange(shelf, list_id, own, is_new=is_new)
                monkeypatch.setattr(journal.store, "list_snapshots", unseen)
        return await exchange(shelf, list_id, own, is_new=is_new)

    monkeypatch.setattr(JournalShelf, "exchange_presence", late)
    async with Journal.open("memory://") as journal:
        documents = Documents(journal, access=as_asked)
        async with documents.running(), editor(documents) as ada:
            await ada.show(1, 1, {"name": "Ada"})
            await is_storing.wait()
            await documents.delete("plan")
            assert await ada.closed() == 4410
        monkeypatch.undo()
        assert not await journal.store.list_snapshots(PRESENCE_ID)
