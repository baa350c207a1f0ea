"""Pages and feeds of a replicated stream over HTTP. The time includes that of the client."""

import asyncio
from functools import partial
from itertools import batched
from typing import Any

import aiohttp
import msgspec

from benchmarks.interfaces.measuring import Comparison, expect
from benchmarks.interfaces.values import (
    new_order,
)
from calliope import UntypedEvent
from replication import Node
from replication.http_api import serving

TOKEN = "a token only for this measurement"


class Page(msgspec.Struct):
    events: msgspec.Raw
    next: Any


async def by_pages(limit, client, _event_count):
    parts, after = [], 0
    while after is not None:
        async with client.get("/streams/orders/events", params={"after": after, "limit": limit}) as response:
            page = msgspec.json.decode(await response.read(), type=Page)
        parts.append(page.events)
        after = page.next
    return lambda: [event for part in parts for event in msgspec.json.decode(part)]


async def by_feed(accept, client, event_count):
    parts = []
    async with client.get("/streams/orders/feed", headers={"Accept": accept}) as response:
        while event_count > 0:
            parts.append(await response.content.readany())
            event_count -= (b"".join(parts[-2:-1])[-1:] + parts[-1]).count(b"}\n")
    lines = (line.removeprefix(b"data: ") for line in b"".join(parts).splitlines())
    return lambda: [msgspec.json.decode(line) for line in lines if line.startswith(b"{")]


async def over_http(read, new_event, event_count, scene):
    node = await scene.stack.enter_async_context(Node.open(scene.folder / "node.db", replica_id="office"))
    url = await scene.stack.enter_async_context(serving(node, "127.0.0.1:0", TOKEN.encode()))
    client = await scene.stack.enter_async_context(
        aiohttp.ClientSession(url, headers={"Authorization": f"Bearer {TOKEN}"})
    )
    writer = node.journal.replicated_event_stream("orders", type(new_event(0)), follows="journal")
    events = list(map(new_event, range(scene.count(event_count, 10))))
    await asyncio.gather(*(writer.persist(list(some)) for some in batched(events, 4, strict=False)))

    def check(found):
        wanted = [*enumerate(msgspec.json.decode(msgspec.json.encode(events)), 1)]
        expect([(event["sequence_number"], event["data"]) for event in found], wanted, "the events")

    async def call(watch):
        events.append(new_event(len(events)))
        await writer.persist(events[-1])
        with watch(len(events)):
            decoded = await read(client, len(events))
        check(found := decoded())
        expect(len({event["feed_id"] for event in found}), len(events), "the number of ids")

    def shown(record):
        return {
            "sequence_number": record.sequence_number,
            "id": record.id,
            "type": record.type,
            "timestamp": record.timestamp,
            "version": record.version.to_dict(),
            "data": record.data.data,
        }

    async def floor(watch):
        with watch(len(events)):
            records = await node.journal.replicated_event_stream("orders", UntypedEvent).records().run_collect()
            text = msgspec.json.encode(list(map(shown, records)))
        check(msgspec.json.decode(text))

    return call, floor


JSON = "records() and msgspec"

COMPARISONS = [
    Comparison(
        "http_page",
        "Pages of 1,000 events, for each event",
        JSON,
        3.5,
        partial(over_http, partial(by_pages, 1000), new_order, 3000),
    ),
    Comparison(
        "http_feed",
        "The backlog of a feed, for each event",
        JSON,
        3.5,
        partial(over_http, partial(by_feed, "text/event-stream"), new_order, 3000),
    ),
]
