"""`feed` in each framework: its numbers, its JSON, its failures and its end."""

import json
import re
import signal
from dataclasses import dataclass
from functools import partial

import anyio
import pytest
from django.core.handlers.wsgi import WSGIRequest

from calliope import Journal, Query, Source
from calliope.copying import back_up, restore
from calliope.domain import DerivedStream
from calliope.errors import EventsRemovedError
from calliope.events.bookmark import Bookmark
from calliope.runtime.background_tasks import owned
from calliope.web import feed, feed_id, feeds, lifespan, until_stopped
from tests.integration.web.feed_requests import request

pytestmark = pytest.mark.anyio


@dataclass
class Said:
    text: str


async def first(response, count: int) -> list[str]:
    try:
        return [(await anext(response.body_iterator)).decode() for _ in range(count)]
    finally:
        await response.body_iterator.aclose()


async def whole(response) -> str:
    return "".join([part.decode() async for part in response.body_iterator])


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        for text in ("a", "b\n\nid: 9", "c"):
            await journal.event_stream("other", Said).persist(Said("other"))
            await journal.event_stream("chat", Said).persist(Said(text))
        yield journal


@pytest.fixture
def signals():
    """Handle SIGTERM as a server does, and yield the signals received."""
    received, before = [], signal.getsignal(signal.SIGINT)
    earlier = signal.signal(signal.SIGTERM, lambda number, frame: received.append(number))
    yield received
    signal.signal(signal.SIGTERM, earlier)
    signal.signal(signal.SIGINT, before)


async def test_a_stream_continues_by_sequence_number_and_a_journal_by_position(journal):
    content = {"stream_id": "chat", "sequence_number": 2, "position": 4, "type": "Said", "data": {"text": "b\n\nid: 9"}}
    line = json.dumps(content, separators=(",", ":"))
    response = feed(request("1"), journal.event_stream("chat", Said).live_records, after=3)
    check = {each.position: f"{each.checksum:08x}-{Bookmark.of(1, each).stamp:08x}" async for each in journal.records()}
    assert await first(response, 2) == [f"id: 1-{check[2]}\n\n", f"id: 2-{check[4]}\ndata: {line}\n\n"]
    response = feed(request(), partial(journal.live_records, prefix="chat", event_type=Said), after=2)
    assert await first(response, 2) == [f"id: 2-{check[2]}\n\n", f"id: 4-{check[4]}\ndata: {line}\n\n"]


async def test_a_client_that_has_seen_more_than_there_is_gets_a_failure(journal):
    chat = journal.event_stream("chat", Said)
    await journal.delete_stream("chat")
    await chat.persist(Said("anew"))
    for last, query in (("3", chat.live_records), ("99", partial(journal.live_records, prefix="chat"))):
        text = await whole(feed(request(last), query))
        assert text.startswith(
            f'id: {last}\n\nevent: failure\ndata: {{"error":"Last-Event-ID {last} is beyond the last'
        )


QUERIES = {
    "stream": lambda journal: {"query": journal.event_stream("chat", Said).live_records},
    "journal": lambda journal: {"query": partial(journal.live_records, prefix="chat", event_type=Said)},
    "derived": lambda journal: {"query": DerivedStream(journal, "all", prefix="chat", event_type=Said).live_query},
    "records_of": lambda journal: {
        "query": lambda after: journal.live_records(after, event_type=Said),
        "records_of": journal,
    },
    "own": lambda journal: {
        "query": lambda after: journal.live_records(after, event_type=Said),
        "number": lambda record: record.position,
    },
}


async def ids_and_texts(last: str | None, **options) -> tuple[list[str], list[str]]:
    """Return the ids of a feed up to its first element, and the text of that element or its failure."""
    text = await whole(feed(request(last), limit=1, data=lambda each: each.data.text, **options))
    return re.findall("^id: (.*)", text, re.MULTILINE), re.findall("^data: (.*)", text, re.MULTILINE)


@pytest.mark.parametrize("kind", QUERIES)
async def test_a_client_gets_a_failure_if_a_restored_journal_has_reached_its_id(tmp_path, kind):
    async with Journal.open(tmp_path / "a.db") as journal:
        chat = journal.event_stream("chat", Said)
        await chat.persist(Said("kept"))
        await back_up(tmp_path / "a.db", tmp_path / "backup")
        await chat.persist(Said("lost"))
        (_, kept), _ = await ids_and_texts(None, **QUERIES[kind](journal))
        (_, lost), texts = await ids_and_texts(kept, **QUERIES[kind](journal))
        assert texts == ['"lost"']
    await restore(tmp_path / "backup", tmp_path / "b.db")
    async with Journal.open(tmp_path / "b.db") as journal:
        await journal.event_stream("chat", Said).persist([Said("new"), Said("newer")])
        assert (await ids_and_texts(kept, **QUERIES[kind](journal)))[1] == ['"new"']
        ids, (failure,) = await ids_and_texts(lost, **QUERIES[kind](journal))
        assert ids == [lost]
        assert f"Last-Event-ID {lost} names an event that was replaced" in failure


async def test_a_client_without_an_event_gets_a_failure_if_its_stream_began_again(journal):
    chat = journal.event_stream("chat", Said)
    (start,) = await first(feed(request(), chat.live_records, after=3), 1)
    await journal.delete_stream("chat")
    await chat.persist([Said("anew")] * 4)
    _, (failure,) = await ids_and_texts(start.split()[1], query=chat.live_records, after=3)
    assert "was replaced" in failure


async def test_a_client_gets_a_failure_at_once_if_the_new_stream_is_shorter(journal):
    chat = journal.event_stream("chat", Said)
    for options in (QUERIES["derived"](journal), {"query": lambda after: chat.live_records(after), "records_of": chat}):
        await journal.delete_stream("chat")
        await chat.persist([Said("old")] * 3)
        (_, last), _ = await ids_and_texts("2", **options)
        await journal.delete_stream("chat")
        await chat.persist(Said("anew"))
        with anyio.fail_after(60):
            _, (failure,) = await ids_and_texts(last, **options)
        assert f"Last-Event-ID {last} is beyond the last event" in failure


async def test_a_function_need_not_yield_the_last_record_of_a_client_again(journal):
    (_, last), _ = await ids_and_texts("3", **QUERIES["records_of"](journal))

    def others(after):
        return journal.live_records(after, event_type=Said).filter(lambda record: record.stream_id == "other")

    assert (await ids_and_texts(last, query=others, records_of=journal))[1] == ['"other"']
    with pytest.raises(TypeError, match=r"`records_of` must be the journal or the stream .* not 'chat'"):
        feed(request(), others, records_of="chat")


@pytest.mark.parametrize("kind", ["stream", "journal", "records_of"])
async def test_a_client_continues_after_an_event_that_was_only_removed(journal, kind):
    (_, last), _ = await ids_and_texts("2" if kind == "stream" else "5", **QUERIES[kind](journal))
    await journal.event_stream("chat", Said).persist(Said("d"))
    await journal.delete_events(stream_id="chat")
    assert await journal.event_stream("chat", Said).query(skip_removed=True).run_collect() == [Said("d")]
    assert (await ids_and_texts(last, **QUERIES[kind](journal)))[1] == ['"d"']


async def test_a_removed_event_that_a_restore_may_have_replaced_is_a_failure(tmp_path):
    async with Journal.open(tmp_path / "a.db") as journal:
        await back_up(tmp_path / "a.db", tmp_path / "backup")
        await journal.event_stream("chat", Said).persist([Said("lost")] * 2)
        (_, lost), _ = await ids_and_texts("1", **QUERIES["journal"](journal))
    await restore(tmp_path / "backup", tmp_path / "b.db")
    async with Journal.open(tmp_path / "b.db") as journal:
        for stream_id in ("chat", "other", "chat"):
            await journal.event_stream(stream_id, Said).persist(Said("new"))
        await journal.delete_stream("other")
        _, (failure,) = await ids_and_texts(lost, **QUERIES["journal"](journal))
        assert "was replaced" in failure


@pytest.mark.parametrize("kind", QUERIES)
async def test_an_id_of_0_3_0_and_a_bare_one_are_accepted(journal, kind, caplog):
    options = QUERIES[kind](journal)
    (_, last), _ = await ids_and_texts(None, **options)
    number, checksum, _ = last.split("-")
    _, texts = await ids_and_texts(last, **options)
    for each in (f"{number}-{checksum}", number):
        assert (await ids_and_texts(each, **options))[1] == texts
    assert not caplog.messages


async def test_the_start_of_a_page_is_checked_unless_it_is_bare(journal, caplog):
    chat = journal.event_stream("chat", Said)
    shown = await feed_id(chat, 2)
    for after in (shown, 2):
        assert (await ids_and_texts(None, query=chat.live_records, after=after))[1] == ['"c"']
    await journal.delete_stream("chat")
    await chat.persist([Said("anew")] * 3)
    assert "was replaced" in await whole(feed(request(), chat.live_records, after=shown, limit=1))
    assert feed(request(), chat.live_records, after="x").status_code == 400
    assert not caplog.messages


async def test_elements_that_are_no_records_get_checked_ids_from_records_of(journal, caplog):
    chat = journal.event_stream("chat", Said)

    def numbers(after):
        return chat.live_records(after).map(lambda record: record.sequence_number)

    text = await whole(feed(request(await feed_id(chat, 1)), numbers, number=int, records_of=chat, limit=1))
    assert text.endswith(f"id: {await feed_id(chat, 2)}\ndata: 2\n\n")
    assert not caplog.messages


async def test_a_feed_ends_with_its_query(journal):
    chat = journal.event_stream("chat", Said)
    response = feed(request("2"), chat.records, number=lambda each: each.sequence_number, data=lambda each: each.data)
    assert re.fullmatch('id: 2\n\nid: 3-[0-9a-f]{8}-[0-9a-f]{8}\ndata: {"text":"c"}\n\n', await whole(response))


@pytest.mark.parametrize(
    "last", ["x", "-1", "1.5", "٣", "1-", "1-abc", "1--", "0--00000000", "0-00000000", "9" * 19, "9" * 5000]
)
async def test_an_invalid_id_is_refused(journal, last):
    response = feed(request(last), journal.live_records)
    assert response.status_code == 400
    assert "Last-Event-ID must be" in json.loads(await whole(response))["error"]


async def test_a_query_that_cannot_be_continued_is_refused(journal):
    chat = journal.event_stream("chat", Said)
    for query in (chat.live_query, lambda after: chat.live_records(after)):
        with pytest.raises(TypeError, match="cannot know where to continue"):
            feed(request(), query)
    for source in (chat.live_records(), chat.live_query()):
        with pytest.raises(TypeError, match="from its start again"):
            feed(request(), source)
    with pytest.raises(TypeError, match="needs an ASGI server"):
        feed(WSGIRequest.__new__(type("Plain", (WSGIRequest,), {"__repr__": lambda _: "it"})), chat.live_records)


async def test_the_reason_of_a_failure_goes_to_the_log_and_not_to_the_client(caplog):
    text = await whole(feed(request(), Source.of(1).concat(Source.failed(OSError("secret"))), restarts=True))
    assert text.startswith(":\n\ndata: 1\n\nevent: failure\n")
    assert "secret" not in text
    assert "secret" in caplog.text


@pytest.mark.parametrize(("error", "status"), [(OSError(), 500), (EventsRemovedError("chat", 2), 410)])
async def test_a_failure_says_whether_the_client_may_try_again(error, status):
    text = await whole(feed(request(), Source.failed(error), restarts=True))
    assert json.loads(text.rpartition("data: ")[2])["status"] == status


async def test_a_quiet_feed_sends_signs_of_life(journal, monkeypatch):
    monkeypatch.setattr(feeds, "ALIVE_SECONDS", 0.001)
    assert await first(feed(request(), journal.event_stream("quiet", Said).live_records), 3) == [
        "id: 0\n\n",
        ":\n\n",
        ":\n\n",
    ]


async def test_sigterm_ends_open_and_later_feeds_and_reaches_the_server(journal, signals):
    response = feed(request("5"), journal.live_records)
    assert (await anext(response.body_iterator)).startswith(b"id: 5-")
    last = (await anext(response.body_iterator)).decode().split()[1]
    with until_stopped() as waiting:
        signal.raise_signal(signal.SIGTERM)
        await anyio.sleep_forever()
    assert waiting.cancelled_caught
    assert await whole(response) == ""
    assert await whole(feed(request(last), journal.live_records)) == f"id: {last}\n\n"
    assert signals == [signal.SIGTERM]


async def test_a_part_that_fails_is_logged_and_stops_the_server(signals, caplog):
    may_fail = anyio.Event()

    async def follow():
        await may_fail.wait()
        raise OSError("the follower died")

    @lifespan
    async def running(app):
        async with owned(follow):
            yield {"app": app}

    async def serve():
        async with running("shop") as state:
            assert state == {"app": "shop"}
            with until_stopped():
                may_fail.set()
                await anyio.sleep_forever()
            assert "the follower died" in caplog.text

    with pytest.raises(OSError, match="the follower died"):
        await serve()
    assert signals == [signal.SIGTERM]


async def test_a_query_may_hold_a_task_group_between_its_elements(journal):
    async def records(after):
        async with anyio.create_task_group():
            for record in await journal.records(after).run_collect():
                yield record

    response = feed(request(), lambda after: Source.from_async(records(after)), records_of=journal)
    text = await whole(response)
    assert (text.count("data:"), text.count("failure")) == (6, 0)


@pytest.mark.parametrize("source", ["feed", "feed_id", "bookmark"])
async def test_an_id_notices_a_restore_that_takes_back_a_deletion(tmp_path, source):
    async def next_message(name):
        async with Journal.open(tmp_path / name) as journal:
            await journal.event_stream("order-3", Said).persist(Said("new"))
            return (await first(feed(request(last), partial(journal.live_records, prefix="order-")), 2))[1]

    async with Journal.open(tmp_path / "shop.db") as journal, Journal.open(tmp_path / "shop.db") as other:
        for stream_id in ("order-1", "order-2"):
            await journal.event_stream(stream_id, Said).persist(Said("old"))
        await back_up(str(tmp_path / "shop.db"), tmp_path / "monday")
        await other.delete_stream("order-1")
        if source == "feed":
            last = (await first(feed(request(), partial(journal.live_records, prefix="order-")), 2))[1].split()[1]
        elif source == "feed_id":
            last = await feed_id(journal, 2)
        else:
            last = (await journal.read(Query(types=Said), limit=1)).bookmark
        await other.delete_stream("order-2")
    await restore(tmp_path / "monday", str(tmp_path / "restored.db"))
    assert "order-3" in await next_message("shop.db")
    assert "the journal was restored" in await next_message("restored.db")
