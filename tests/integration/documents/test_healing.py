"""Saving goes on through expired tokens, unusable presences, large messages and slow links."""

from random import Random

import anyio
import pytest
from pycrdt import Array, Doc, Text
from starlette.applications import Starlette

from calliope import Journal
from calliope.runtime.background_tasks import owned
from calliope.web.documents import Documents, connection, document, messages, outbox, pieces
from tests.integration.documents.editors import PATIENCE_SECONDS, append, editor, framed, running

pytestmark = pytest.mark.anyio


@pytest.fixture
def small_pieces(monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 200)
    monkeypatch.setattr(outbox, "WHOLE_BYTES_MAX", 400)
    monkeypatch.setattr(outbox, "FIRST_ECHO_SECONDS", 0)


@pytest.mark.parametrize("state", [b"{{{", b'{"a":NaN}', b"7", b'{"a":"%s"}' % (b"x" * 70_000)], ids=len)
async def test_an_unusable_presence_is_left_out_and_saving_goes_on(state, caplog):
    messages._report_once.cache_clear()
    async with running() as documents, editor(documents) as ada, editor(documents) as bob:
        for _ in range(2):
            await ada.send(framed(b"\1", framed(b"\2\1\1", state) + b"\2\1\2{}"))
        await ada.type("a")
        await bob.receive_until(lambda: bob.text)
        assert bob.present == {2: {}}
    assert caplog.text.count("a presence is not shown") == 1


async def test_too_many_presences_are_left_out_and_saving_goes_on():
    async with running() as documents, editor(documents) as ada, editor(documents) as bob:
        for client in range(70):
            await ada.show(client, 1, {})
        await ada.type("a")
        await bob.receive_until(lambda: bob.text)
        assert list(bob.present) == list(range(64))


def test_a_whole_document_fits_into_one_message():
    content = bytes(document.DOCUMENT_BYTES_MAX)
    assert messages.parsed(framed(b"\0\1", content)) == (messages.Kind.ANSWER, content)


async def test_a_client_gets_messages_while_its_upload_is_on_its_way(monkeypatch):
    monkeypatch.setattr(outbox, "IDLE_SECONDS", 0.01)
    async with running() as documents, editor(documents) as ada:
        await ada.receive_until(lambda: ada.received.count(b"\1\1\0") > 3)


async def test_a_large_document_and_a_large_change_come_in_pieces(small_pieces, monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 1_000)
    async with running() as documents:
        await append(documents, "a😀" * 500)
        async with editor(documents) as ada:
            assert ada.text == "a😀" * 500
            await append(documents, "b" * 2_000)
            await ada.sync()
            assert ada.text == "a😀" * 500 + "b" * 2_000
            assert max(map(len, ada.received)) < 400


async def test_a_browser_that_confirms_nothing_never_sees_half_a_document(small_pieces, monkeypatch):
    monkeypatch.setattr(outbox, "ECHO_SECONDS", 0)
    async with running() as documents:
        await append(documents, "a" * 2_000)
        async with editor(documents, origin="https://notes.test") as ada:
            assert any(b"a" * 2_000 in each for each in ada.received)


async def test_a_piece_is_sent_only_after_the_one_before_it_is_confirmed(small_pieces, monkeypatch):
    monkeypatch.setattr(outbox, "ECHO_SECONDS", 600)
    to_client, from_server = anyio.create_memory_object_stream(100)
    box = outbox.Outbox(to_client.send, is_browser=True)
    box.post(framed(b"\0\1", Doc({"text": Text("a" * 2_000)}).get_update()))
    with to_client, from_server, anyio.fail_after(PATIENCE_SECONDS):
        async with owned(box.send_all):
            for _ in range(3):
                departures = messages.presences_in(messages.parsed(await from_server.receive())[1])
                await anyio.wait_all_tasks_blocked()
                assert not from_server.statistics().current_buffer_used
                assert box.take_echo(messages.encoded_presences(departures[1:]))
                assert (await from_server.receive())[:2] == b"\0\2"


@pytest.mark.parametrize("seed", range(10))
def test_pycrdt_can_apply_the_pieces_one_by_one(small_pieces, seed):
    random, docs = Random(seed), [Doc({"text": Text(), "list": Array()}, client_id=each) for each in (1, 2, 3, 4)]
    *writers, reader = docs
    for step in range(60):
        doc, other = random.sample(writers, 2)
        doc.apply_update(other.get_update())
        doc["text"].insert(random.randint(0, len(doc["text"])), f"{step}." * random.choice([1, 1, 150]))
        del doc["text"][random.randrange(len(doc["text"]))]
        doc["list"].extend([f"{step:40}"] * random.choice([1, 9]))
    for piece in pieces.pieces_in_order(doc.get_update()):
        reader.apply_update(piece)
    assert (str(reader["text"]), reader["list"].to_py()) == (str(doc["text"]), doc["list"].to_py())


async def sent_after(documents, event, path="/plan", user=b"write"):
    events, sent = [event, {"type": "websocket.connect"}], []

    async def receive():
        return events.pop()

    async def send(event):
        sent.append(event)

    await documents({"type": "websocket", "path": path, "headers": [], "query_string": user}, receive, send)
    return sent


@pytest.mark.parametrize("options", [{}, {"path": "/"}, {"user": b""}])
@pytest.mark.parametrize("data", [b"\4plan\2\0\0", b"\1a\2\0\1t\0054.8.0", b"\3abc\0\0\1\0"])
async def test_the_refusal_of_hocuspocus_names_the_provider_to_use(options, data):
    async with running() as documents:
        closing = (await sent_after(documents, {"type": "websocket.receive", "bytes": data}, **options))[-1]
    assert closing["code"] == 4400
    assert closing["reason"].endswith(messages.HOCUSPOCUS)


async def test_hocuspocus_gets_its_refusal_at_the_bare_prefix_of_a_mount():
    documents = Documents(lambda: Journal.open("memory://"), access=lambda scope, name: "write")
    app = Starlette()
    app.mount("/notes", documents)
    async with documents.running(app):
        sent = await sent_after(app, {"type": "websocket.receive", "bytes": b"\4plan\2\0\0"}, "/notes")
        assert sent[-1]["reason"] == messages.HOCUSPOCUS


@pytest.mark.parametrize(("code", "remedy"), [(1009, "--ws-max-size"), (1005, "--ws-ping-timeout")])
async def test_a_limit_of_the_web_server_is_logged_with_its_remedy(code, remedy, caplog, monkeypatch):
    monkeypatch.setattr(connection, "SLOW_SECONDS", 0)
    async with running() as documents:
        await sent_after(documents, {"type": "websocket.disconnect", "code": code})
    assert remedy in caplog.text
