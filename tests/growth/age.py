"""Stories in which `size` replicas have come, written and left, or `size` keys were deleted."""

import asyncio
from random import Random

import msgspec

from crdts import GCounter, Json, LWWMap, Operation, ORMap, PNCounter, Text, VersionVector
from replication import Settings
from replication.keys.states.short_contexts import GrowingRows, shortened
from replication.transports.memory import MemoryNetwork
from tests.growth.bench import REPEATS, quiet
from tests.growth.parts import LONG, counting, fill, rested


def former_logs(size):
    """Return the log of each former member. The ids are random, or compression would hide them."""
    random = Random(1)
    names = [f"pod-{random.getrandbits(64):x}" for _ in range(size)]
    return {name: f"{name}~{random.getrandbits(32):x}" for name in names}


async def former_members(bench, size):
    """Three nodes stand in a row, so that the middle one passes on questions, and makes claims."""
    logs, network = former_logs(size), await bench.enter(MemoryNetwork())
    for name, peers in {"a": [], "b": ["a"], "c": ["b"]}.items():
        async with bench.journal(name) as journal:
            await journal.store.install_snapshot(VersionVector(dict.fromkeys(logs.values(), 9)))
            await journal.store.remember("fences", msgspec.msgpack.encode({pod: {log: 9} for pod, log in logs.items()}))
        node = await bench.enter(bench.node(name, network, peers))
    write = counting(node, replicas=3, timeout=LONG)
    await write(0)
    await asyncio.sleep(1)
    requests = {
        "write at all": write,
        "read at all": lambda _: node.replicator.get("busy", GCounter, replicas=3, timeout=LONG),
        "readiness": lambda _: node.why_not_ready(),
    }
    for name, request in requests.items():
        await request(0)  # the first question on a connection names all logs
        with bench.traffic(name, REPEATS):
            await bench.each(name, request)
    await bench.checkpoint()
    with bench.traffic("idle second"):
        await bench.idle()


async def former_writers(bench, size):
    """Each read of a key copies its value, and each update shortens its context."""
    logs = list(former_logs(size).values())
    changes = {PNCounter: PNCounter.decrement, LWWMap: lambda flags: flags.assign("on", 1)}
    for kind, change in changes.items():
        value = kind("a~1")
        for log_id in logs:
            value.apply(change(kind(log_id)))
        change(value)
        value = kind.from_bytes(value.to_bytes(), "a~1")
        with bench.counting(f"copy a {kind.__name__}"):
            value.copy()
    with bench.counting("copy a counter that they have not changed"):
        GCounter("a~1").copy()

    seen = dict.fromkeys(logs, 1)
    rows, operation = GrowingRows({"a~1": (1, seen)}), Operation("a~1", 2, VersionVector(seen), "GCounter", "", 1)
    shortened(rows, operation)
    with bench.counting("shorten a context"):
        shortened(rows, operation)


async def absent_devices(bench, size):
    """A server is connected with one of thirty devices. The others are off, and lack `size` ended logs."""
    ended, network = VersionVector(dict.fromkeys(former_logs(size).values(), 9)), await bench.enter(MemoryNetwork())
    absent = {f"device-{number}": "" for number in range(28)}
    settings = Settings(gossip_interval_seconds=0.1, suspect_after_seconds=0.6, dead_after_seconds=0.8)
    for name, peers in {"a": [], "b": ["a"]}.items():
        async with bench.journal(name) as journal:
            await journal.store.install_snapshot(ended)
            await journal.store.remember("members", msgspec.msgpack.encode(absent))
        node = await bench.enter(bench.node(name, network, peers, settings=settings))
    await counting(node, replicas=2, timeout=LONG)(0)
    await asyncio.sleep(1)
    await bench.checkpoint()
    await bench.idle()
    await bench.each("readiness", lambda _: node.why_not_ready())


async def deleted_texts(bench, size):
    """Deleted keys with a text or list stay for ever, and name the log that the next start continues."""
    writes = [
        (ORMap, lambda record: record.update("notes", Text, lambda notes: notes.insert(0, "Ring twice."))),
        (Text, lambda notes: notes.insert(0, "Ring twice.")),
        (Json, lambda document: document.set({"notes": "Ring twice."}, text=["notes"])),
    ]

    def opened():
        return bench.enter(bench.node())

    async def write_and_delete(number):
        await node.replicator.update(f"jobs/{number}", *writes[number % len(writes)])
        await node.replicator.delete(f"jobs/{number}")

    async def searched(_node):
        await asyncio.sleep(0.3)
        await quiet()

    node = await opened()
    await fill(write_and_delete, size)
    await rested(node)
    await bench.restarted(opened, searched)
    del bench.costs["stop"]
