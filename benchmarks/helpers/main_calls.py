"""The main calls of a node on SQLite, with small and large inputs, through Python, a bridge and HTTP.

They use only what the last release has too.
"""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated

from calliope import event
from calliope.domain import Decider, Projection, Repository, SqlView
from calliope.synchronous import bridge_to_this_loop
from crdts import LWWMap, Text
from replication import Node
from replication.http_api.server import serving
from replication.records import Records
from replication.spaces import Hub

Call = Callable[[int], Awaitable[object]]
Batch = Callable[[range], Awaitable[object]]

SIZES = {"small": 1, "large": 500}
"""The lines of an order, a map or a record; the events of a query or a projection; the changed keys of a sync."""

TOKEN = "a token of the benchmark"


@event("Ordered")
@dataclass(frozen=True)
class Ordered:
    customer: str
    lines: dict[str, int]
    note: str = ""


@dataclass
class Inspection:
    site: str
    checklist: dict[str, int] = field(default_factory=dict)
    notes: Annotated[str, Text] = ""


def lines(count: int) -> dict[str, int]:
    draw = random.Random(count)
    return {f"sku-{draw.getrandbits(40):x}": draw.randrange(1000) for _ in range(count)}


def one_by_one(call: Call) -> Batch:
    async def batch(numbers: range) -> None:
        for number in numbers:
            await call(number)

    return batch


def bridged(call: Call) -> Batch:
    bridge = bridge_to_this_loop()

    async def called(number: int) -> object:
        return await call(number)

    return lambda numbers: asyncio.to_thread(lambda: [bridge.call(called, number) for number in numbers])


async def main_calls(folder: Path, stack: AsyncExitStack) -> dict[str, Batch]:
    """Return each call in each size, and through each interface that has it."""
    node = await stack.enter_async_context(Node.open(folder / "node.db", replica_id="a"))
    records = await stack.enter_async_context(Records.open(node, folder / "index.db"))
    hub = await stack.enter_async_context(Hub.open(folder / "hub", listen="127.0.0.1:0"))
    url = await stack.enter_async_context(serving(node, "127.0.0.1:0", TOKEN.encode()))
    batches = {}
    for size, count in SIZES.items():
        calls = await _calls_of_events(node, size, count) | await _calls_of_keys(node, size, count)
        calls["a projection"] = await _projecting(folder / size, stack, count)
        calls["a record's insert"] = await _inserting(records, size, count)
        calls["a device's sync"] = await _syncing(hub, folder, stack, size, count)
        requests = _requests(url, stack, size, count)
        for name, call in calls.items():
            batches[f"{name}, {size}"] = one_by_one(call)
            batches[f"{name}, {size}, bridge"] = bridged(call)
            if name in requests:
                batches[f"{name}, {size}, HTTP"] = one_by_one(requests[name])
    return batches


async def _calls_of_events(node: Node, size: str, count: int) -> dict[str, Call]:
    written, read = (node.journal.event_stream(f"{name}-{size}", Ordered) for name in ("written", "read"))
    order = Ordered("ada", lines(count))
    await read.persist([Ordered("ada", lines(1))] * count)
    decider = Decider((), lambda command, _: command, lambda _, stored: tuple(stored.lines))
    orders = Repository(node.journal, decider, Ordered, prefix="order-")
    return {
        "persist": lambda _: written.persist(order),
        "query": lambda _: read.query().run_collect(),
        "a command": lambda _: orders.execute(size, order),
    }


async def _calls_of_keys(node: Node, size: str, count: int) -> dict[str, Call]:
    def assign(name: str, value: int, fields: LWWMap) -> object:
        return fields.assign(name, value)

    for name, value in lines(count).items():
        await node.replicator.update(size, LWWMap, partial(assign, name, value))

    async def read(_: int) -> object:
        return (await node.replicator.get(size, LWWMap)).value

    return {
        "a key's update": lambda number: node.replicator.update(size, LWWMap, partial(assign, "last", number)),
        "a key's read": read,
    }


async def _projecting(path: Path, stack: AsyncExitStack, count: int) -> Call:
    """Return a call that persists events, and waits until a running view has them."""
    node = await stack.enter_async_context(Node.open(path.with_suffix(".db"), replica_id="a"))
    table = "CREATE TABLE IF NOT EXISTS total (who TEXT PRIMARY KEY, orders INTEGER NOT NULL)"
    add = "INSERT INTO total VALUES (:who, 1) ON CONFLICT (who) DO UPDATE SET orders = total.orders + 1"
    view = await stack.enter_async_context(SqlView(path.with_suffix(".view"), table))
    projection = Projection("totals", node.journal, view)
    projection.on(Ordered)(lambda record, rows: rows.write(add, who=record.data.customer))
    stream, orders = node.journal.event_stream("orders", Ordered), [Ordered(name, {}) for name in lines(count)]

    await stack.enter_async_context(projection.running())

    async def project(_: int) -> None:
        await projection.wait_for((await stream.persist(orders)).position)

    return project


async def _inserting(records: Records, size: str, count: int) -> Call:
    inspections = await records.collection(size, Inspection, indexes=[("site",)])
    checklist = lines(count)
    return lambda number: inspections.insert(Inspection(f"site {number}", checklist, "Valve leaks. " * count))


async def _syncing(hub: Hub, folder: Path, stack: AsyncExitStack, size: str, count: int) -> Call:
    """Return a call that changes keys on a device, and syncs. Its cost includes that of the hub."""
    await hub.registry.add_space(size)
    options = {"cluster": size, "secret": await hub.registry.add_device(size, "till"), "peers": [hub.address]}
    till = await stack.enter_async_context(Node.open(folder / f"till-{size}.db", replica_id="till", **options))

    async def sync(number: int) -> None:
        update = till.replicator.update
        await asyncio.gather(*(update(f"{key}", LWWMap, lambda m: m.assign("n", number)) for key in range(count)))
        await till.sync(timeout=120)

    return sync


def _requests(url: str, stack: AsyncExitStack, size: str, count: int) -> dict[str, Call]:
    """Return calls with a minimal client, whose own cost hides little."""
    host = url.removeprefix("http://").rstrip("/")
    connections: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    def request(line: str, body: object = None) -> Call:
        data = b"" if body is None else json.dumps(body).encode()
        head = f"{line} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {len(data)}\r\n"

        async def ask(_: int) -> None:
            if not connections or connections[-1][0].at_eof():  # the server closes an idle one
                connections.append(await asyncio.open_connection(*host.split(":")))
                stack.callback(connections[-1][1].close)
            reader, writer = connections[-1]
            writer.write(f"{head}Content-Type: application/json\r\n\r\n".encode() + data)
            answer = (await reader.readuntil(b"\r\n\r\n")).lower()
            text = await reader.readexactly(int(answer.partition(b"content-length:")[2].split()[0]))
            if not answer.startswith(b"http/1.1 20"):
                raise RuntimeError(f"{line} has failed: {text!r}")

        return ask

    order = {"type": "Ordered", "data": {"customer": "ada", "lines": lines(count)}}
    assignment = {"type": "LWWMap", "method": "assign", "arguments": ["last", 1]}
    return {
        "persist": request(f"POST /streams/posted-{size}/events", order),
        "query": request(f"GET /streams/read-{size}/events?limit={count}"),
        "a key's update": request(f"POST /keys/{size}", assignment),
        "a key's read": request(f"GET /keys/{size}"),
    }
