"""Live feeds of a node's HTTP API."""

import asyncio
import json
from contextlib import AsyncExitStack, aclosing, asynccontextmanager

import anyio
import pytest
from aiohttp import ClientError, ClientSession

from calliope import CorruptRecordError, UntypedEvent
from calliope.web import feed_id
from crdts import RGA, ORSet, Text
from replication import Node
from replication.http_api import feeds
from replication.http_api.answers import encoded
from replication.http_api.feeds import FEEDS
from replication.http_api.keys.feed_elements import FeedElements
from replication.http_api.server import Access, Rights, Token, Tokens, serving
from tests.unit.replication.http_api.http_nodes import api
from tests.unit.replication.http_api.responses import PATIENCE_SECONDS, feed, next_element, next_line
from tests.unit.replication.keys.replicators import written

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def say(api, text, stream="room"):
    return await api.post(f"/streams/{stream}/events", type="Said", data={"text": text})


async def next_text(response):
    return (await next_element(response))["data"]["text"]


async def test_a_feed_sends_stored_and_then_new_events_as_lines():
    async with api() as berlin:
        await say(berlin, "1")
        async with feed(berlin, "/feed") as response:
            assert response.content_type == "application/x-ndjson"
            assert await next_text(response) == "1"
            await say(berlin, "2", stream="other")
            assert await next_text(response) == "2"
        async with feed(berlin, "/feed?after=1&prefix=oth") as response:
            assert await next_text(response) == "2"


async def test_a_feed_may_begin_now():
    async with api() as berlin:
        await say(berlin, "1")
        async with feed(berlin, "/feed?after=now") as all_streams, feed(berlin, "/streams/room/feed?after=now") as one:
            await say(berlin, "2")
            assert await next_text(all_streams) == await next_text(one) == "2"


async def test_a_stream_can_be_followed_before_it_exists():
    async with api() as berlin, feed(berlin, "/streams/room/feed") as response:
        await say(berlin, "1", stream="other")
        await say(berlin, "2")
        assert await next_text(response) == "2"


async def test_a_stream_that_is_followed_before_it_exists_may_become_a_plain_one():
    async with api() as berlin, feed(berlin, "/streams/room/feed") as response:
        await berlin.node.journal.event_stream("room", UntypedEvent).persist(UntypedEvent("Said", {"text": "1"}))
        assert await next_text(response) == "1"


@pytest.mark.parametrize("path", ["/streams/room/feed", "/streams/gone/feed", "/feed?after=now"])
async def test_a_client_that_has_seen_more_than_there_is_is_refused(path):
    async with api() as berlin:
        await say(berlin, "1")
        async with berlin.client.get(path, headers={"Last-Event-ID": "2"}) as response:
            assert response.status == 409
            assert "Last-Event-ID 2 is beyond the last event" in (await response.json())["error"]


async def test_server_sent_events_continue_where_the_client_was_disconnected():
    async with api() as berlin:
        for text in "123":
            await say(berlin, text)
        room = berlin.node.journal.replicated_event_stream("room", UntypedEvent, replica_id="berlin")
        async with feed(berlin, "/streams/room/feed", Accept="text/event-stream") as response:
            assert response.content_type == "text/event-stream"
            assert await next_line(response) == ":"
            assert await next_line(response) == f"id: {await feed_id(room, 1)}"
            data = await next_line(response)
            assert json.loads(data.removeprefix("data: "))["data"] == {"text": "1"}
        again = {"Accept": "text/event-stream", "Last-Event-ID": "2"}
        async with feed(berlin, "/streams/room/feed", **again) as response:
            lines = [await next_line(response) for _ in range(3)]
            assert lines == [f"id: {await feed_id(room, 2)}", ":", f"id: {await feed_id(room, 3)}"]


async def test_a_client_can_ask_for_bare_numbers():
    async with api() as berlin:
        await say(berlin, "1")
        async with feed(berlin, "/feed?checked_ids=false", Accept="text/event-stream") as response:
            assert [await next_line(response) for _ in range(2)] == [":", "id: 1"]
        assert (await berlin.get("/events", limit="1", checked_ids="false"))["next"] == 1


@pytest.mark.parametrize("after", ["0", "now"])
async def test_a_checked_id_is_refused_after_its_stream_began_again(after):
    async with api() as berlin:
        room, said = berlin.node.journal.event_stream("room", UntypedEvent), UntypedEvent("Said", {"text": "old"})
        await room.persist(said)
        path = "/streams/room/feed?after="
        async with feed(berlin, path + after, Accept="text/event-stream") as response:
            while not (line := await next_line(response)).startswith("id: 1"):
                assert line == ":"
        last = line.removeprefix("id: ")
        await room.persist(said)
        ways = [(path + after, {"Last-Event-ID": last}), (path + last, {})]
        for url, headers in ways:
            async with feed(berlin, url, **headers) as response:
                assert (await next_element(response))["sequence_number"] == 2
        await berlin.node.journal.delete_stream("room")
        await room.persist([UntypedEvent("Said", {"text": "new"})] * 2)
        for url, headers in ways:
            async with berlin.client.get(url, headers=headers) as response:
                assert response.status == 409
                assert f"{last} names an event that was replaced" in (await response.json())["error"]


@pytest.mark.parametrize("route", ["/events", "/streams/room/events"])
async def test_a_page_continues_after_an_id_only_if_it_names_the_same_event(route):
    path = f"{route}?after="
    async with api() as berlin, api() as other:
        for server, texts in ((berlin, "12"), (other, "34")):
            room = server.node.journal.event_stream("room", UntypedEvent)
            await room.persist([UntypedEvent("Said", {"text": text}) for text in texts])
        async with berlin.client.get(path + "0") as response:
            first, second = (await response.json())["events"]
        async with berlin.client.get(path + first["feed_id"]) as response:
            assert (await response.json())["events"] == [second]
        async with other.client.get(path + first["feed_id"]) as response:
            assert response.status == 409


@pytest.mark.parametrize("flag", ["", "&checked_ids=true"])
async def test_json_lines_continue_after_a_feed_id_or_a_bare_number(caplog, flag):
    async with api() as berlin:
        for text in "12":
            await say(berlin, text)
        async with feed(berlin, "/feed") as response:
            first = await next_element(response)
        for name in ("feed_id", "position"):
            async with feed(berlin, f"/feed?after={first[name]}{flag}") as response:
                assert await next_text(response) == "2"
    assert not caplog.messages


async def test_a_checked_id_is_refused_by_a_journal_with_another_event_at_its_position():
    async with api() as berlin, api() as other:
        for text in "12":
            await say(berlin, text)
            await say(other, f"other {text}")
        async with feed(berlin, "/feed", Accept="text/event-stream") as response:
            lines = [await next_line(response) for _ in range(2)]
        last = {"Last-Event-ID": lines[1].removeprefix("id: ")}
        async with feed(berlin, "/feed", **last) as response:
            assert await next_text(response) == "2"
        async with other.client.get("/feed", headers=last) as response:
            assert response.status == 409


async def test_a_key_is_followed_with_its_newest_value():
    async with api() as berlin:
        await berlin.do("visits", "GCounter", "increment", 5)
        async with feed(berlin, "/keys/visits/feed") as response:
            expected = {"key": "visits", "type": "GCounter", "value": 5, "origin": None}
            assert await next_element(response) == expected
            await berlin.do("visits", "GCounter", "increment", 2)
            assert await next_element(response) == {**expected, "value": 7, "origin": "berlin"}


async def test_a_client_that_has_left_is_forgotten():
    async with api() as berlin:
        async with feed(berlin, "/feed") as response:
            await say(berlin, "1")
            await next_text(response)
            assert len(berlin.client.app[FEEDS]) == 1
        with anyio.fail_after(PATIENCE_SECONDS):
            while len(berlin.client.app[FEEDS]):
                await anyio.lowlevel.checkpoint()


async def test_feeds_are_bounded_in_number(monkeypatch):
    monkeypatch.setattr(feeds, "FEEDS_MAX", 1)
    async with api() as berlin, feed(berlin, "/feed"):
        assert "1 feeds" in (await berlin.get("/feed", 503))["error"]
        await berlin.get("/health")


def bearer(token: bytes) -> dict[str, str]:
    return {"Authorization": f"Bearer {token.decode()}"}


async def test_at_the_limit_the_token_with_the_most_feeds_loses_its_newest(monkeypatch):
    monkeypatch.setattr(feeds, "FEEDS_MAX", 3)
    ana, ben = b"a" * 32, b"b" * 32
    async with (
        Node.open("memory://", replica_id="web") as node,
        serving(node, "127.0.0.1:0", Access(ana, ben)) as url,
        ClientSession(url) as client,
    ):
        opened = [await client.get("/feed", headers=bearer(token)) for token in (ana, ana, ana, ana, ben, ben, ana)]
        assert [each.status for each in opened] == [200, 200, 200, 503, 200, 503, 503]
        assert "3 feeds" in (await next_element(opened[2]))["error"]
        for each in opened:
            each.close()


async def test_a_busy_feed_ends_with_its_error_when_its_token_is_withdrawn():
    access, token = Access(), b"a" * 32
    async with (
        Node.open("memory://", replica_id="web") as node,
        serving(node, "127.0.0.1:0", access) as url,
        ClientSession(url, headers=bearer(token)) as client,
    ):
        stream = node.journal.event_stream("ticks", UntypedEvent)
        for turns in range(6):
            access.replace(token)
            response = await client.get("/feed?after=now")
            await stream.persist(UntypedEvent("Ticked", {}))
            for _ in range(turns):
                await asyncio.sleep(0)
            access.replace()
            await stream.persist(UntypedEvent("Ticked", {}))
            with anyio.fail_after(PATIENCE_SECONDS):
                assert "withdrawn" in await response.text()


async def test_damage_ends_a_feed_with_an_error():
    async with api() as berlin:
        await say(berlin, "1")
        berlin.fail(CorruptRecordError(1, "its checksum differs"))
        async with feed(berlin, "/feed") as response:
            assert "checksum" in (await next_element(response))["error"]
            assert await response.content.read() == b""
        async with feed(berlin, "/feed", Accept="text/event-stream") as response:
            assert await next_line(response) == ":"
            assert await next_line(response) == "event: failure"
            failure = json.loads((await next_line(response)).removeprefix("data: "))
            assert ("checksum" in failure["error"], failure["status"]) == (True, 500)


async def test_feeds_end_with_the_server():
    async with api() as berlin, feed(berlin, "/feed") as response:
        await berlin.client.app[FEEDS].end(berlin.client.app)
        assert (await response.content.read()).strip() == b""


@pytest.mark.slow
async def test_a_client_that_does_not_read_is_left_behind(monkeypatch):
    monkeypatch.setattr(feeds, "READING_SECONDS", 0.05)
    async with api() as berlin:
        large = UntypedEvent("Said", {"text": "x" * 700_000})
        room = berlin.node.journal.event_stream("room", UntypedEvent)
        await room.persist([large] * 16)
        async with feed(berlin, "/feed") as response:
            while len(berlin.client.app[FEEDS]):  # the system's buffers can grow to tens of megabytes
                await room.persist(large)
                await anyio.sleep(0.02)
            with pytest.raises((ClientError, ConnectionError)):
                await response.read()


@pytest.mark.parametrize("path", ["/feed?after=-1", "/feed?after=x", "/feed?kind=plain", "/streams/room/feed?kind=x"])
async def test_an_invalid_feed_request_is_rejected_before_the_feed_begins(path):
    async with api() as berlin:
        await berlin.get(path, 400)


@asynccontextmanager
async def asked(url, path):
    """Open a feed on a separate connection, and read nothing."""
    host, _, port = url.removeprefix("http://").partition(":")
    async with await anyio.connect_tcp(host, int(port)) as client:
        await client.send(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        yield client


@pytest.mark.slow
async def test_a_client_that_does_not_read_blocks_no_other_one():
    async with (
        api() as berlin,
        serving(berlin.node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        asked(url, "/feed"),
        feed(berlin, "/feed") as response,
    ):
        large = UntypedEvent("Said", {"text": "x" * 400_000})
        room = berlin.node.journal.event_stream("room", UntypedEvent)
        for number in range(1, 41):  # more than the other client's socket can buffer
            await room.persist(large)
            assert (await next_element(response))["sequence_number"] == number


async def test_feeds_whose_clients_have_gone_leave_nothing_behind():
    paths = ("/feed", "/streams/room/feed", "/streams/none/feed", "/keys/visits/feed", "/keys/none/feed")
    async with api() as berlin, serving(berlin.node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
        await say(berlin, "1")
        await berlin.do("visits", "GCounter", "increment")
        before = len(asyncio.all_tasks())
        async with AsyncExitStack() as stack:
            for path in paths:
                client = await stack.enter_async_context(asked(url, path))
                assert b"200 OK" in await client.receive()
            assert len(asyncio.all_tasks()) > before
        with anyio.fail_after(PATIENCE_SECONDS):
            while len(asyncio.all_tasks()) > before:
                await anyio.lowlevel.checkpoint()


async def test_a_key_that_the_node_cannot_read_is_refused_and_reported():
    operation = ORSet("x~01").add("milk")
    operation.type_name = "NoSuchType"
    async with api() as berlin:
        await berlin.node.journal.store.receive([written("cart", operation)])
        await berlin.do("visits", "GCounter", "increment")
        for refusal in (
            await berlin.get("/keys/cart", 409),
            await berlin.get("/keys/cart", 409, type="ORSet"),
            await berlin.do("cart", "ORSet", "add", "tea", status=409, request_id="once"),
            await berlin.delete("/keys/cart", 409),
        ):
            assert refusal["actual"] == "NoSuchType"
        assert (await berlin.get("/keys"))["keys"] == ["cart", "visits"]
        async with feed(berlin, "/keys/cart/feed") as response:
            assert "NoSuchType" in (await next_element(response))["error"]
        async with feed(berlin, "/updates?unreadable=true") as response:
            assert "NoSuchType" in (await next_element(response))["unreadable"]
            assert (await next_element(response))["value"] == 1


async def test_a_token_for_a_prefix_neither_gets_nor_confirms_the_checksum_of_another_event():
    access = Access(Token(b"a" * 32, Rights("read", prefix="ana/")))
    headers = {"Authorization": f"Bearer {'a' * 32}", "Accept": "text/event-stream"}
    async with (
        Node.open("memory://", replica_id="web") as node,
        serving(node, "127.0.0.1:0", access) as url,
        ClientSession(url, headers=headers) as client,
    ):

        async def first_id(after):
            async with client.get(f"/feed?after={after}") as response:
                return (await response.content.readline()).decode()[4:-1].split("-") if response.ok else response.status

        for name in ("ben/pin", "ana/pin"):
            await node.journal.event_stream(name, UntypedEvent).persist(UntypedEvent("Set", {"pin": 1234}))
        foreign, own = await first_id(1), await first_id(2)
        assert (foreign[1], len(own[1])) == ("", 8)
        assert await first_id("-".join(foreign)) == await first_id(f"1-00000000-{foreign[2]}") == foreign
        assert {await first_id(after) for after in ("1--00000000", "1-00000000", f"2-00000000-{own[2]}")} == {409}


@pytest.mark.parametrize("route", ["/events", "/streams/room/events"])
async def test_a_checked_page_ends_with_an_id_and_the_next_page_is_empty(route, caplog):
    async with api() as berlin:
        await berlin.node.journal.event_stream("room", UntypedEvent).persist(UntypedEvent("Said", {}))
        async with berlin.client.get(f"{route}?limit=1") as response:
            page = await response.json()
        assert page["next"] == page["events"][0]["feed_id"]
        assert (await berlin.get(route, after="1"))["events"] == []
        assert "is beyond the last event" in (await berlin.get(route, 409, after="2"))["error"]
    assert not caplog.messages


@pytest.mark.parametrize("route", ["/events", "/feed"])
async def test_a_position_beyond_the_end_of_the_journal_is_refused(route):
    async with api() as berlin, berlin.client.get(f"{route}?after=2") as response:
        assert response.status == 409


async def test_a_feed_ends_at_a_setback():
    async with api() as berlin:
        await say(berlin, "lost")
        async with feed(berlin, "/feed") as response:
            assert await next_text(response) == "lost"
            berlin.node.journal.store.tail.go_back(0)
            assert "has lost the events after position 0" in (await next_element(response))["error"]


@pytest.mark.parametrize("path", ["/feed?", "/streams/room/feed?", "/feed?checked_ids=false&"])
async def test_a_feed_shows_its_start_only_if_asked_to(path):
    async with api() as berlin:
        await say(berlin, "before")
        async with feed(berlin, f"{path}after=now&start_event=true") as response:
            start = (await next_element(response))["start"]
        async with feed(berlin, f"{path}after=now&start_event=true", Accept="text/event-stream") as response:
            lines = [await next_line(response) for _ in range(3)]
            assert lines == [f"id: {start}", "event: start", f'data: {{"start":"{start}"}}']
        async with feed(berlin, f"{path}after=now", Accept="text/event-stream") as response:
            assert [await next_line(response) for _ in range(2)] == [f"id: {start}", ":"]
        await say(berlin, "in between")
        async with feed(berlin, f"{path}after={start}") as response:
            assert await next_text(response) == "in between"


async def test_feeds_that_share_a_value_each_get_the_changes_since_their_own_last_one():
    async def next_update(offsets, speed):
        elements, updates = viewers[offsets, speed]
        shown = json.loads(encoded(elements.element(await anext(updates))[1]))
        return shown["value"], shown["changes"]

    async with api() as berlin, AsyncExitStack() as stack:
        viewers = {}
        await berlin.do("note", "Text", "insert", 0, "🙂")
        for viewer in (("characters", "quick"), ("characters", "slow"), ("utf-16", "quick")):
            updates = await stack.enter_async_context(aclosing(aiter(berlin.node.replicator.updates(prefix=""))))
            viewers[viewer] = FeedElements(berlin.node, None, viewer[0]), updates
            await next_update(*viewer)
        await berlin.do("note", "Text", "insert", 1, "a")
        assert await next_update("characters", "quick") == ("🙂a", [[[1], "", "a"]])
        assert await next_update("utf-16", "quick") == ("🙂a", [[[2], "", "a"]])
        await berlin.do("note", "Text", "insert", 2, "b")
        assert await next_update("characters", "quick") == ("🙂ab", [[[2], "", "b"]])
        assert await next_update("characters", "slow") == ("🙂ab", [[[1], "", "ab"]])


@pytest.mark.parametrize("crdt_type", [Text, RGA])
async def test_ten_viewers_need_no_more_copies_of_a_value_than_two(monkeypatch, crdt_type):
    """The growth tests count calls, and so miss the cost of copying a long sequence."""
    copies, copy = [], crdt_type.copy
    monkeypatch.setattr(crdt_type, "copy", lambda *given: copies.append(1) or copy(*given))

    async def copies_for(viewer_count):
        async with api() as berlin, AsyncExitStack() as stack:
            await berlin.do("note", crdt_type.__name__, "insert", 0, "a")
            paths = ["/keys/note/feed?observed=true", "/updates"] * (viewer_count // 2)
            viewers = [await stack.enter_async_context(feed(berlin, path)) for path in paths]
            assert [list((await next_element(viewer))["value"]) for viewer in viewers] == [["a"]] * viewer_count
            copies.clear()
            await berlin.do("note", crdt_type.__name__, "insert", 1, "b")
            assert [list((await next_element(viewer))["value"]) for viewer in viewers] == [["a", "b"]] * viewer_count
            return len(copies)

    assert 0 < await copies_for(10) <= await copies_for(2)


async def test_changes_to_a_value_that_viewers_share_leave_it_as_it_was():
    async with api() as berlin, AsyncExitStack() as stack:
        await berlin.do("note", "Text", "insert", 0, "abc")
        for _ in range(3):
            viewer = await stack.enter_async_context(feed(berlin, "/keys/note/feed?observed=true"))
            observed = (await next_element(viewer))["observed"]
        first, second = [await berlin.node.replicator.updates("note").take(1).run_collect() for _ in range(2)]
        assert first[0].value is not second[0].value  # the streams of an application still get independent copies
        for index in (0, 2):
            await berlin.do("note", "Text", "delete", index, observed=observed)
        assert await berlin.value("note") == "b"
