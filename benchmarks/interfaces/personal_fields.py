"""Events with three personal fields, in requests of 100, for 20 people."""

import os
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched, count
from typing import Annotated

import apsw
import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from benchmarks.interfaces.measuring import Comparison, Watch, expect
from calliope import Journal
from calliope.personal import Personal


@dataclass
class Shipped:
    customer: str
    cents: int
    name: Annotated[str | None, Personal("customer")]
    street: Annotated[str | None, Personal("customer")]
    email: Annotated[str | None, Personal("customer")]


def new_shipment(customer, number):
    return Shipped(customer, number, f"Secret Name {number}", f"{number} Some Street", f"{customer}@example.org")


async def personal_fields(new_event, fields, request_size, people, scene, *, reads):
    """Each round writes and reads 1,000 events of a new stream. Then one of its people is forgotten."""
    journal = await scene.stack.enter_async_context(
        Journal.open(scene.folder / "shop.db", keys=scene.folder / "keys.db")
    )
    database = scene.stack.enter_context(closing(apsw.Connection(str(scene.folder / "floor.db"))))
    database.pragma("journal_mode", "WAL")
    database.execute("CREATE TABLE event (stream, number, data, PRIMARY KEY (stream, number))")
    event_type, names = type(new_event("", 0)), count()
    encode, decode = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder().decode

    def new_round(watch):
        name = f"round-{next(names)}"
        events = [new_event(f"{name}-{number % people}", number) for number in range(scene.count(1000, people))]
        return name, events, *((Watch(), watch) if reads else (watch, Watch()))

    async def call(watch):
        name, events, on_writing, on_reading = new_round(watch)
        await journal.event_stream(f"{name}-keys", event_type).persist(events[:people])
        stream = journal.event_stream(name, event_type)
        with on_writing(len(events)):
            for some in batched(events, request_size, strict=False):
                await stream.persist(some)
        with on_reading(len(events)):
            found = await stream.query().run_collect()
        expect(found, events, "the events")
        expect(
            [path.name for path in scene.folder.glob("shop.db*") if b"Secret" in path.read_bytes()],
            [],
            "readable files",
        )
        await journal.forget(f"{name}-0")
        events[::people] = [replace(event, **dict.fromkeys(fields)) for event in events[::people]]
        expect(await stream.query().run_collect(), events, "the events after an erasure")

    def sealed(event, secrets):
        data, cipher = vars(event).copy(), AESGCM(secrets[event.customer])
        for field in fields:
            data[field] = (nonce := os.urandom(12)) + cipher.encrypt(nonce, encode(data[field]), None)
        return encode(data)

    def opened(payload, secrets):
        data = decode(payload)
        cipher = AESGCM(secrets[data["customer"]])
        for field in fields:
            data[field] = decode(cipher.decrypt(data[field][:12], data[field][12:], None))
        return event_type(**data)

    async def floor(watch):
        name, events, on_writing, on_reading = new_round(watch)
        secrets = {event.customer: os.urandom(32) for event in events[:people]}
        with on_writing(len(events)):
            for some in batched(enumerate(events), request_size, strict=False):
                with database:
                    rows = [(name, number, sealed(event, secrets)) for number, event in some]
                    database.executemany("INSERT INTO event VALUES (?, ?, ?)", rows)
        with on_reading(len(events)):
            rows = database.execute("SELECT data FROM event WHERE stream = ? ORDER BY number", [name])
            found = [opened(payload, secrets) for (payload,) in rows]
        expect(found, events, "the events")

    return call, floor


AES = "msgspec, AES-GCM and apsw"
shipments = partial(personal_fields, new_shipment, ("name", "street", "email"), 100, 20)

COMPARISONS = [
    Comparison("personal_persist", "Writing personal fields, for each event", AES, 4, partial(shipments, reads=False)),
    Comparison("personal_query", "Reading personal fields, for each event", AES, 3.7, partial(shipments, reads=True)),
]
