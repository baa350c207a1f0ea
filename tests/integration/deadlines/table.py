"""The public calls that wait for a store. Each is cancelled in an outage, and repeated after it with the same ids."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import anyio
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal, Query
from calliope.domain import AtLeastOnce, Decider, InMemory, JournalOffsets, Outbox, Projection, Repository, Workflows
from crdts import GCounter, ORMap
from replication import Node, Settings
from replication.operation.sync_status import LAST_SYNCED
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.integration.deadlines.outages import Row, Trial
from tests.unit.domain.workflows.shops import Packed, Progress, billing, order, reaches, shop_on
from tests.unit.personal.people import ADA, Registered

ROWS: list[Row] = []

ONCE = "the idempotency key"
REGISTERED = Registered("ada", ADA)


@dataclass(frozen=True)
class Paid:
    cents: int


ADDING = Decider(0, lambda cents, _: Paid(cents), lambda total, event: total + event.cents)


def row(name: str, roles: str, *, needs_asyncio: bool = False) -> Callable[[Any], None]:
    return lambda run: ROWS.append(Row(name, roles.split(), run, needs_asyncio))


def payments(journal: Journal):
    return journal.event_stream("payments", Paid)


def people(journal: Journal):
    return journal.event_stream("people", Registered)


def shared(journal: Journal):
    return journal.replicated_event_stream("shared", Registered, replica_id="a", follows="observed")


async def cents_in(journal: Journal) -> list[int]:
    return [each.cents for each in await payments(journal).query().run_collect()]


async def emails_in(journal: Journal) -> list[str]:
    return [each.email for each in await people(journal).query().run_collect()]


async def fill(trial: Trial) -> None:
    """Write in a journal of its own, so that the next one has neither the events nor their keys in memory."""
    async with trial.journal() as journal:
        await payments(journal).persist(Paid(1))
        if trial.keys is not None:
            await people(journal).persist(REGISTERED)
            await journal.snapshots.save_snapshot("people", ADA, sequence_number=1)


def of_journal(
    name: str,
    roles: str,
    call: Callable[[Journal], Awaitable[object]],
    look: Callable[[Journal], Awaitable[object]] = cents_in,
    expected: object = (1,),
) -> None:
    @row(name, roles)
    async def _(trial: Trial) -> None:
        await fill(trial)
        async with trial.journal() as journal:
            await trial.cancelled(partial(call, journal))
            await call(journal)
            assert tuple(await look(journal)) == expected, trial.title


async def caught_up(journal: Journal) -> None:
    projection = Projection("payments", journal, InMemory[list[int]](list))
    projection.on(Paid)(lambda record, view: view.append(record.data.cents))
    projection.on(Registered)(lambda record, view: None)
    await projection.catch_up()


BOTH = "journal keys"
of_journal("persist", BOTH, lambda j: payments(j).persist(Paid(2), event_id=ONCE), expected=(1, 2))
of_journal("persist_all", BOTH, lambda j: j.persist_all(payments(j).change(Paid(2), event_id=ONCE)), expected=(1, 2))
of_journal(
    "execute", BOTH, lambda j: Repository(j, ADDING, Paid).execute("payments", 2, command_id=ONCE), expected=(1, 2)
)
of_journal("load", BOTH, lambda j: Repository(j, ADDING, Paid).load("payments"))
of_journal("save_snapshot", BOTH, lambda j: j.snapshots.save_snapshot("payments", 1, sequence_number=1))
of_journal("load_snapshot", BOTH, lambda j: j.snapshots.load_snapshot("people", str))
of_journal("catch_up", BOTH, caught_up)
of_journal("query", "journal", cents_in)
of_journal("live_query", "journal", lambda j: payments(j).live_query().buffer(4).run_first())
of_journal("read", "journal", lambda j: j.read(Query(types=[Paid]), event_type=Paid))
of_journal("personal query", "keys", emails_in, emails_in, (ADA,))
of_journal("personal live_query", "keys", lambda j: people(j).live_query().run_first(), emails_in, (ADA,))
of_journal("personal read", "keys", lambda j: j.read(Query(types=[Paid, Registered])))
of_journal("personal restore", "keys", lambda j: people(j)._restore(str, evolve_version=2))
of_journal("personal save_snapshot", "keys", lambda j: j.snapshots.save_snapshot("people", ADA, sequence_number=1))
of_journal("personal persist", "keys", lambda j: people(j).persist(REGISTERED, event_id=ONCE), emails_in, (ADA, ADA))
of_journal("forget", "keys", lambda j: j.forget("ada"), emails_in, ("",))
of_journal(
    "replicated persist",
    "keys",
    lambda j: shared(j).persist(REGISTERED, event_id=ONCE),
    lambda j: shared(j).query().run_collect(),
    (REGISTERED,),
)


@row("bookmark", "journal")
async def _(trial: Trial) -> None:
    await fill(trial)
    async with trial.journal() as journal:
        record = await payments(journal).records().run_first()
        await trial.cancelled(partial(journal.bookmark, record))
        assert await journal.records(after=await journal.bookmark(record)).run_collect() == []


def after_bookmark(name: str, query: Callable[[Journal], Any]) -> None:
    @row(name, BOTH)
    async def _(trial: Trial) -> None:
        await fill(trial)
        async with trial.journal() as journal:
            bookmark = await journal.bookmark(await payments(journal).records().run_first())
            await payments(journal).persist(Paid(2))
        async with trial.journal() as journal:
            later = query(journal)(after=bookmark, event_type=Paid | Registered)
            await trial.cancelled(later.run_first)
            assert (await later.run_first()).data == (Paid(2) if trial.keys is None else REGISTERED)


after_bookmark("records after a bookmark", lambda j: j.records)
after_bookmark("live_records after a bookmark", lambda j: j.live_records)


@row("a projection that has the turn", "journal")
async def _(trial: Trial) -> None:
    await fill(trial)
    async with trial.journal() as journal:
        seen: list[int] = []
        projection = Projection("payments", journal, AtLeastOnce(seen, JournalOffsets(journal)))
        projection.on(Paid)(lambda record, view: view.append(record.data.cents))
        async with trial.deadline(), projection.running():
            await projection.wait_for(1)
            await trial.outage()
            await anyio.sleep_forever()
        await payments(journal).persist(Paid(2))
        await projection.catch_up()
        assert seen == [1, 2]


def of_workflow(name: str, roles: str, call: Callable[[Workflows, str | None], Awaitable[object]], state: str) -> None:
    """Add a row for a call that gets a person if there are keys. Workflow "1" waits for a worker, and "2" is new."""

    @row(f"{name} of a workflow", roles)
    async def _(trial: Trial) -> None:
        person = trial.keys and "ada"
        async with trial.journal() as journal:
            await shop_on(journal).start("1", order, "lamp", person=person)
        async with trial.journal() as journal:
            await trial.cancelled(partial(call, shop := shop_on(journal), person))
            await call(shop, person)
            async with shop.running():
                assert (await reaches(shop, "1", state)).unread_signals == 0


of_workflow("start", BOTH, lambda shop, person: shop.start("2", order, "desk", person=person), "waiting")
of_workflow("signal", BOTH, lambda shop, _: shop.signal("1", Packed(), signal_id=ONCE), "succeeded")
of_workflow("cancel", "journal", lambda shop, _: shop.cancel("1"), "cancelled")
of_workflow("status", BOTH, lambda shop, _: shop.all().run_collect(), "waiting")
of_workflow("children", "journal", lambda shop, _: shop.all(parent="1").run_collect(), "waiting")
of_workflow("progress", BOTH, lambda shop, _: shop.progress("1", Progress), "waiting")


@row("reports of a workflow", BOTH)
async def _(trial: Trial) -> None:
    async with trial.journal() as journal:
        await (shop := shop_on(journal, billing)).start("1", billing, ["lamp"], person=trial.keys and "ada")
        await trial.cancelled(shop.reports("1", Progress).run_collect)
        async with shop.running():
            assert await shop.reports("1", Progress).run_collect() == [Progress(1)]


@row("result of a workflow", BOTH)
async def _(trial: Trial) -> None:
    async with trial.journal() as journal:
        await (shop := shop_on(journal)).start("1", order, "lamp", person=trial.keys and "ada")
        await shop.signal("1", Packed())
        await trial.cancelled(partial(shop.result, "1"))
        async with shop.running():
            await shop.result("1")


@row("a worker of workflows", "keys")  # like every worker, it waits for the journal to save its position
async def _(trial: Trial) -> None:
    async with trial.journal() as journal:
        async with trial.deadline(), (shop := shop_on(journal)).running():
            await shop.start("1", order, "lamp", person="ada")
            await reaches(shop, "1", "waiting")
            await trial.outage()
            await shop.result("1")
        async with shop.running():
            await shop.signal("1", Packed())
            await shop.result("1")


@row("add_async", "keys", needs_asyncio=True)
async def _(trial: Trial) -> None:
    outbox, engine = Outbox(Registered, keys=trial.keys), create_async_engine(f"sqlite+aiosqlite:///{trial.file}")
    async with engine.begin() as connection:
        await outbox.create_table_async(connection)
        await outbox.add_async(connection, "people", REGISTERED)
        await trial.cancelled(lambda: outbox.add_async(connection, "people", REGISTERED))
        assert len(await outbox.waiting_async(connection)) == 1
    await engine.dispose()


@row("waiting_async", "keys", needs_asyncio=True)
async def _(trial: Trial) -> None:
    outbox, engine = Outbox(Registered, keys=trial.keys), create_async_engine(f"sqlite+aiosqlite:///{trial.file}")
    async with engine.begin() as connection:
        await outbox.create_table_async(connection)
        await outbox.add_async(connection, "people", REGISTERED)
    async with engine.connect() as connection:
        await trial.cancelled(lambda: outbox.waiting_async(connection))
        await connection.rollback()  # SQLAlchemy demands it if a busy machine cancels the call during its SELECT
        assert len(await outbox.waiting_async(connection)) == 1
    await engine.dispose()


async def count(node: Node, **options: Any) -> None:
    await node.replicator.update("visits", GCounter, GCounter.increment, request_id=ONCE, timeout=600, **options)


@row("update", "journal")
async def _(trial: Trial) -> None:
    async with trial.node() as node:
        await trial.cancelled(partial(count, node))
        await count(node)
        assert (await node.replicator.get("visits", GCounter)).value == 1


@row("update with expires_after", "journal")
async def _(trial: Trial) -> None:
    async with trial.node() as node:
        await trial.cancelled(partial(count, node, expires_after=3600))
        await count(node, expires_after=3600)
        assert (await node.replicator.get("visits", GCounter)).value == 1
        assert await node.replicator.expiry("visits") is not None


@row("expiry", "journal")
async def _(trial: Trial) -> None:
    async with trial.node() as node:
        await count(node, expires_after=3600)
    async with trial.node() as node:
        async with trial.deadline():
            await trial.outage()
            await node.replicator.expiry("visits")
            await anyio.sleep_forever()  # the node may have answered from memory
        assert await node.replicator.expiry("visits") is not None


def of_block(name: str, roles: str, opened: Callable[[Trial], Any], body: Callable[[Any], Awaitable[object]]) -> None:
    """Add a row in which the deadline also covers closing. Afterwards the store opens again."""

    @row(name, roles)
    async def _(trial: Trial) -> None:
        await fill(trial)
        async with trial.deadline(), opened(trial) as entered:
            await trial.outage()
            await body(entered)
        async with opened(trial) as entered:
            assert await cents_in(getattr(entered, "journal", entered)) == [1]


of_block("closing an idle journal", BOTH, Trial.journal, lambda _: anyio.sleep_forever())
of_block("closing an idle node", BOTH, Trial.node, lambda _: anyio.sleep_forever())
of_block("closing during a query", "journal", Trial.journal, cents_in)
of_block("closing during a personal query", "keys", Trial.journal, emails_in)


# Upkeep that a node does when it closes. These blocks end in the usual way, because a cancellation skips that work.

QUICK = Settings(gossip_interval_seconds=0.05, garbage_bytes=0)


async def until_the_protocol_has_stored_its_facts(node: Node) -> None:
    engine, round_at = node._engine, node._engine._ticks._ticks_at
    await until(lambda: engine._ticks._ticks_at > round_at and node._core._parts.stability._is_stored)
    await engine._lane.wait_for_facts()


def closing_while(name: str, *, has_restarted: bool = True) -> Callable[[Any], None]:
    """Add a row whose function leaves upkeep to a node. Without a restart, it also gets the other member."""

    def add(leave_upkeep: Callable[..., Awaitable[None]]) -> None:
        async def run(trial: Trial) -> None:
            async with MemoryNetwork() as network:

                def server() -> Node:
                    return trial.node(network.transport("a", address="a"), QUICK)

                transport = network.transport("b", address="b")
                laptop = Node.open("memory://", replica_id="b", transport=transport, peers=["a"], settings=QUICK)
                if has_restarted:
                    async with server() as node, laptop:
                        await count(node, replicas=2)
                async with trial.without_deadline(), server() as node:
                    await (leave_upkeep(node) if has_restarted else leave_upkeep(node, laptop))
                    await node.replicator.checkpoint()
                    await until_the_protocol_has_stored_its_facts(node)  # closing rightly waits for an accepted write
                    await trial.outage()
                async with server() as node:
                    assert (await node.replicator.get("visits", GCounter)).value == 1

        ROWS.append(Row(f"closing while {name}", ["journal"], run, has_deadline=False))

    return add


async def fill_cart(node: Node, **options: Any) -> None:
    await node.replicator.update(
        "cart", ORMap, lambda cart: cart.update("milk", GCounter, GCounter.increment), **options
    )


@closing_while("a deleted key waits for a member")
async def _(node: Node) -> None:
    await fill_cart(node)
    await node.replicator.delete("cart")


@closing_while("a tombstone waits for a member")
async def _(node: Node) -> None:
    await fill_cart(node)
    await node.replicator.update("cart", ORMap, lambda cart: cart.remove("milk"))


@closing_while("an expired key waits for a member")
async def _(node: Node) -> None:
    await fill_cart(node, expires_after=0.1)
    await until(lambda: node.replicator._machinery._expiring._overdue)
    await node.replicator._machinery._expiring._delete_overdue()  # it asks the members, which is a write


@closing_while("the search for deleted keys is unfinished")
async def _(node: Node) -> None:
    await fill_cart(node)
    await node.replicator._keys.search_cursor.move_to("cart")


@closing_while("a member's confirmation and the time of the last sync are not stored", has_restarted=False)
async def _(node: Node, laptop: Node) -> None:
    async def has_stored_a_sync() -> bool:
        return LAST_SYNCED in await node.journal.store.remembered()

    async with laptop:
        await until(has_stored_a_sync)
        await count(laptop, replicas=2)
        await until(lambda: node._monitor._synced_at != node._monitor._stored_at)
