"""User code modelled on the examples of the public API; `test_typing` runs mypy --strict over it."""

from dataclasses import dataclass
from typing import Annotated, assert_type

from calliope import (
    ConcurrentVersions,
    EventStream,
    Journal,
    PersistReply,
    RecordedEvent,
    Sink,
    Snapshot,
    Source,
    UntypedEvent,
    caused_by,
    event,
    upcast,
    with_metadata,
)
from calliope.personal import KeyFile, Personal, personal
from crdts import ORMap, Text
from replication import EndOfPresent, Node, Update


@dataclass(frozen=True, slots=True)
class ItemAdded:
    sku: str
    quantity: int


@event("order-paid", version=2)
@dataclass(frozen=True, slots=True)
class Paid:
    amount: int = 0


@upcast(Paid, from_version=1)
def amount_was_text(payload: dict[str, object]) -> dict[str, object]:
    return {**payload, "amount": 0}


@personal("customer")
@dataclass(frozen=True, slots=True)
class Registered:
    customer: str
    email: Annotated[str, Personal("customer", forgotten="unknown")]


OrderEvent = ItemAdded | Paid


@dataclass(frozen=True)
class Order:
    items: int = 0


def evolve(order: Order, happened: OrderEvent) -> Order:
    return Order(order.items + happened.quantity) if isinstance(happened, ItemAdded) else order


async def forget(keys: KeyFile) -> None:
    async with Journal.open("shop.db", keys=keys) as journal:
        email: str = (await journal.event_stream("customers", Registered).query().run_first()).email
        await journal.forget("17", email)


async def use(journal: Journal) -> None:
    events: EventStream[ItemAdded | Paid] = journal.event_stream("order-17", OrderEvent)
    state: Order = await events.query().run_fold(Order(), evolve)
    reply: PersistReply[ItemAdded | Paid] = await events.persist(ItemAdded("sku-1", 2))
    await events.persist([ItemAdded("sku-1", 2), Paid()], expected_version=reply.sequence_number, tags=["new"])
    async for happened in events.live_query():
        state = evolve(state, happened)
    async with events.live_query().running(Sink.for_each(print)):
        pass
    records: Source[RecordedEvent[ItemAdded | Paid]] = events.records(after=1, until=3)
    async for record in records:
        with caused_by(record), with_metadata(tenant=7):
            await events.persist(Paid(), metadata={"a": 1}, event_id=record.id)
    across: Source[RecordedEvent[UntypedEvent]] = journal.records(types=[Paid, "x"], event_type=UntypedEvent)
    await across.run_drain()
    await journal.snapshots.save_snapshot("order-17", state, sequence_number=3)
    snapshot: Snapshot[Order] | None = await journal.snapshots.load_snapshot("order-17", Order)
    if snapshot is not None:
        state = snapshot.state


async def conflicts_have_the_type_of_their_events(journal: Journal) -> None:
    reply = await journal.replicated_event_stream("order-17", Paid, replica_id="berlin", follows="observed").persist(
        Paid()
    )
    assert_type(ConcurrentVersions.of_reply(reply), ConcurrentVersions[Paid])
    assert_type(ConcurrentVersions.of(reply.records), ConcurrentVersions[Paid])


async def followed_values_have_their_type(node: Node, board: ORMap[str]) -> None:
    keys = node.replicator
    assert_type(await keys.updates("note", Text).run_first(), Update[Text])
    assert_type(await keys.updates(prefix="notes/", crdt_type=Text).run_first(), Update[Text])
    assert_type(await keys.updates("note", Text, end_of_present=True).run_first(), Update[Text] | EndOfPresent)
    assert_type(await keys.wait_until("note", lambda text: text.value.endswith("."), crdt_type=Text), Text)
    assert_type(board.part("title", Text), Text)
