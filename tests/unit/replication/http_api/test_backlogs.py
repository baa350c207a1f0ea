"""Pages and feeds handle the stored events of a replicated stream in chunks."""

from itertools import pairwise

import pytest

from calliope import UntypedEvent
from calliope.web import feed_ids
from replication.http_api import feeds
from tests.unit.replication.http_api.http_nodes import api
from tests.unit.replication.http_api.responses import feed, next_element

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

COUNT = 200


@pytest.fixture
async def berlin():
    async with api() as opened:
        room = opened.node.journal.replicated_event_stream("room", UntypedEvent, follows="journal")
        await room.persist([UntypedEvent("Said", {"number": number}) for number in range(COUNT)])
        yield opened


@pytest.fixture
def chunks(monkeypatch):
    """The size of each chunk that gets its ids."""
    sizes, epochs_of = [], feed_ids.epochs_of
    monkeypatch.setattr(feed_ids, "epochs_of", lambda store, some: sizes.append(len(some)) or epochs_of(store, some))
    return sizes


async def test_a_page_takes_its_events_in_one_chunk(berlin, chunks):
    page = await berlin.get("/streams/room/events", limit="150")

    assert [event["data"]["number"] for event in page["events"]] == list(range(150))
    assert chunks == [150]


async def test_a_feed_joins_its_backlog_and_checks_the_token_before_each_write(berlin, chunks, monkeypatch):
    steps, send = [], feeds._Writer._send
    monkeypatch.setattr(feeds, "check_token_still_valid", lambda _: steps.append(b"check"))
    monkeypatch.setattr(feeds._Writer, "_send", lambda writer, data: steps.append(data) or send(writer, data))

    async with feed(berlin, "/streams/room/feed") as response:
        assert [(await next_element(response))["data"]["number"] for _ in range(COUNT)] == list(range(COUNT))
        await berlin.post("/streams/room/events", type="Said", data={"number": COUNT})
        assert (await next_element(response))["data"]["number"] == COUNT  # it waits for no later message

    writes = [(before, data) for before, data in pairwise(steps) if data.startswith(b"{")]
    assert chunks == [COUNT, 1]
    assert {before for before, _ in writes} == {b"check"}
    assert 2 < len(writes) < 10
    assert all(data.rindex(b'{"stream_id"') < feeds.WRITE_BYTES for _, data in writes)
