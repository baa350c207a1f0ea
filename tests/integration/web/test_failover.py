"""The feed of a replicated stream continues at another replica, without a gap or a duplicate, or it is refused."""

import json
import re
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import anyio
import pytest

from calliope import Journal, UntypedEvent
from calliope.events.bookmark import HEADS_MAX, Bookmark
from calliope.web import failover, feed, feed_id
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.integration.web.feed_requests import request
from tests.unit.replication.http_api import responses
from tests.unit.replication.http_api.http_nodes import api_of

pytestmark = pytest.mark.anyio

SAMPLE = json.loads((Path(__file__).parents[2] / "data" / "stored" / "feed-ids-2.json").read_text())
"""The ids of three events, of which the second is concurrent."""

QUICK = Settings(gossip_interval_seconds=0.02)


@pytest.fixture
async def network():
    async with MemoryNetwork() as opened:
        yield opened


@pytest.fixture
async def nodes(network):
    async with AsyncExitStack() as stack:
        opened = []
        for name in "abc":
            options = {"transport": network.transport(name, address=name), "peers": [*"abc".replace(name, "")]}
            opened.append(
                await stack.enter_async_context(Node.open("memory://", replica_id=name, settings=QUICK, **options))
            )
        for node in opened:
            await node.sync()
        yield opened


def chat(node):
    return node.journal.replicated_event_stream("chat", UntypedEvent, follows="journal")


async def say(node, *texts):
    for text in texts:
        await chat(node).persist(UntypedEvent("Said", text))


async def spread(network, nodes):
    network.heal()
    for node in nodes:
        await node.wait_until_held(3, 120)


async def say_apart(network, nodes, *texts):
    """Let each node write its texts before it gets those of the others."""
    for pair in ("ab", "ac", "bc"):
        network.cut(*pair)
    for node, own in zip(nodes, texts, strict=True):
        await say(node, *own)
    await spread(network, nodes)


async def follow(stream, last, count, **options):
    """Return the last id of a feed with so many elements, and its texts; a failure is its status."""
    options = {"query": stream.live_records, "data": lambda record: record.data.data} | options
    with anyio.fail_after(120):
        body = "".join([part.decode() async for part in feed(request(last), limit=count, **options).body_iterator])
    found = map(json.loads, re.findall("^data: (.*)", body, re.MULTILINE))
    texts = [each["status"] if isinstance(each, dict) else each for each in found]
    return re.findall("^id: (.*)", body, re.MULTILINE)[-1], texts


@pytest.mark.parametrize("seed", range(3))
async def test_a_client_that_changes_its_replica_at_random_gets_each_event_once(network, nodes, seed):
    random, written = Random(seed), []
    for turn in range(3):
        texts = [[f"{name}{turn}{number}" for number in range(random.randint(name != "c", 3))] for name in "abc"]
        await say_apart(network, nodes, *texts)
        written += [text for own in texts for text in own]
    for _ in range(8):
        last, received = None, []
        while len(received) < len(written):
            count = random.randint(0, min(4, len(written) - len(received)))
            last, texts = await follow(chat(random.choice(nodes)), last, count)
            received += texts
        assert sorted(received) == sorted(written)
        for name in "abc":
            assert [text for text in received if text[0] == name] == [text for text in written if text[0] == name]


async def test_the_first_id_of_a_feed_and_that_of_a_page_continue_elsewhere(network, nodes):
    await say_apart(network, nodes, "a", "b", "c")
    await say(nodes[1], "d")
    _, texts = await follow(chat(nodes[0]), None, 2)
    first, _ = await follow(chat(nodes[0]), None, 0, after=2)
    assert first == await feed_id(chat(nodes[0]), 2)
    for node in nodes:
        assert sorted(texts + (await follow(chat(node), None, 2, after=first))[1]) == [*"abcd"]


async def test_a_replica_waits_for_the_events_of_a_client_and_then_refuses(network, nodes, monkeypatch):
    for other in "ac":
        network.cut("b", other)
    await say(nodes[0], "one", "two")
    last, _ = await follow(chat(nodes[0]), None, 1)
    assert "~" not in last
    monkeypatch.setattr(failover, "LAG_SECONDS", 0.01)
    assert (await follow(chat(nodes[1]), last, 1))[1] == [409]
    monkeypatch.setattr(failover, "LAG_SECONDS", 120)

    async def heal():
        await until(lambda: waits)
        network.heal()

    waits, live_source = [], failover.live_source
    monkeypatch.setattr(failover, "live_source", lambda *arguments: waits.append(1) or live_source(*arguments))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(heal)
        assert (await follow(chat(nodes[1]), last, 1))[1] == ["two"]


async def test_elements_with_numbers_of_their_own_continue_only_where_nothing_is_left_out(network, nodes):
    def numbers(node):
        def query(after):
            return chat(node).live_records(after).map(lambda record: record.sequence_number)

        return {"query": query, "records_of": chat(node), "number": int, "data": int}

    await say_apart(network, nodes, "a", "b", "")
    await say(nodes[0], "c")
    for count, expected in [(1, 409), (2, 3)]:
        last, _ = await follow(chat(nodes[0]), None, count, **numbers(nodes[0]))
        assert (await follow(chat(nodes[0]), last, 1, **numbers(nodes[0])))[1] == [count + 1]
        assert (await follow(chat(nodes[1]), last, 1, **numbers(nodes[1])))[1] == [expected]


async def test_with_too_many_heads_a_feed_continues_only_at_its_replica(network, nodes, monkeypatch):
    monkeypatch.setattr(failover, "LAG_SECONDS", 0.01)
    for number in range(HEADS_MAX + 2):
        stream = nodes[0].journal.replicated_event_stream(
            "chat", UntypedEvent, replica_id=f"w{number}", follows="observed"
        )
        await stream.persist(UntypedEvent("Said", number))
    await spread(network, nodes)
    for count, elsewhere in [(HEADS_MAX + 1, 409), (HEADS_MAX, HEADS_MAX)]:
        last, _ = await follow(chat(nodes[0]), None, count)
        assert [(await follow(chat(node), last, 1))[1] for node in nodes[:2]] == [[count], [elsewhere]]


@pytest.mark.event_loops("asyncio")
async def test_the_pages_and_feeds_of_a_node_continue_at_another_node(network, nodes):
    await say_apart(network, nodes, "ab", "cd", "")
    async with api_of(nodes[0]) as first, api_of(nodes[1]) as second:
        after, received = "0", []
        for api in (first, second, second, first):
            page = await api.get("/streams/chat/events", after=after, limit="1")
            after = page["events"][0]["feed_id"]
            received += [event["data"] for event in page["events"]]
        assert received == [*"acdb"]
        seen = (await first.get("/streams/chat/events", limit="2"))["next"]
        async with responses.feed(second, "/streams/chat/feed", **{"Last-Event-ID": seen}) as response:
            elements = [await responses.next_element(response) for _ in range(2)]
        assert [each["data"] for each in elements] == [*"cd"]
        for route in ("events", "feed"):
            assert "after 5 is beyond" in (await first.get(f"/streams/chat/{route}", 409, after="5"))["error"]


@pytest.mark.event_loops("asyncio")
async def test_a_node_that_lacks_the_whole_stream_waits_for_it(network, nodes, monkeypatch):
    def live_source(*arguments, original=failover.live_source):
        network.heal()
        return original(*arguments)

    monkeypatch.setattr(failover, "LAG_SECONDS", 120)
    monkeypatch.setattr(failover, "live_source", live_source)
    for other in "ac":
        network.cut("b", other)
    await say(nodes[0], "one", "two")
    seen = await feed_id(chat(nodes[0]), 1)
    async with api_of(nodes[1]) as api, responses.feed(api, f"/streams/chat/feed?after={seen}") as response:
        assert (await responses.next_element(response))["data"] == "two"


async def test_a_feed_that_begins_beyond_the_end_gets_409_and_logs_no_error(caplog):
    async with Journal.open("memory://") as journal:
        assert (await follow(journal.event_stream("chat", UntypedEvent), None, 1, after=9))[1] == [409]
    assert "ERROR" not in caplog.text


async def test_the_stored_ids_are_made_and_read():
    async with Journal.open("memory://", clock=lambda: 1_800_000_000_000_000) as journal:
        for name, follows in [("a", "observed"), ("b", "observed"), ("c", "journal")]:
            stream = journal.replicated_event_stream("chat", UntypedEvent, replica_id=name, follows=follows)
            await stream.persist(UntypedEvent("Said", name))
        assert [(await follow(stream, None, count))[0] for count in (1, 2, 3)] == SAMPLE["ids"]
        assert (await follow(stream, SAMPLE["ids"][1], 1))[1] == ["c"]


@pytest.mark.parametrize("ending", ["~", "~1", "~0-00000000", "~1-0", "~1-00000000" * (HEADS_MAX + 1)])
def test_an_id_with_invalid_heads_is_refused(ending):
    assert Bookmark.parse("17-9f3a01bc-5d20e7aa" + ending) is None
