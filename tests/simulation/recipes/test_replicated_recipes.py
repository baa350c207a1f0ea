"""Programs of the manual and small examples keep their promises on three nodes, also if their calls are cancelled.

`check_application` adds the partitions, restarts, crashes and wrong clocks. The larger examples are in
`../test_example_applications.py`.
"""

import asyncio
import contextlib
import sqlite3
import textwrap
from argparse import Namespace
from collections import Counter
from contextlib import asynccontextmanager, closing, nullcontext
from contextvars import ContextVar
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from hypothesis import strategies as st

from calliope import ConcurrentVersions, ExpectedVersionError, Source
from calliope.domain import Repository
from crdts import ORMap, ORSet, Tree
from examples import chat, offline_cart, task_board
from replication import UnconfirmedExpiryError
from replication.records import Records
from replication.testing import Call, check_application
from tests.helpers.manual import module_of, program_with, replaced
from tests.helpers.scale import scaled

QUICK_STORIES = 2
SOAK_STORIES = 50

TURNS = st.sampled_from([None, None, None, 1, 2, 3, 5, 8, 13, 30])
"""After how many turns of the event loop a call is cancelled."""


async def completes(call, turns: int | None) -> bool:
    """Await a call, but cancel it after some turns of the event loop. Return whether it has completed."""
    task = asyncio.ensure_future(call)
    if turns is None:
        await task
        return True
    try:
        for _ in range(turns):
            await asyncio.sleep(0)
    finally:
        task.cancel()
    await asyncio.wait([task])
    if not task.cancelled():
        task.result()
    return not task.cancelled()


def of(action: str, calls: list[Call]) -> tuple[list[Call], list[Call]]:
    """Return the calls of an action that have completed, and all that may have had an effect."""
    possible = [call for call in calls if call.action == action]
    return [call for call in possible if call.result], possible


def only_node(node, _folder):
    return nullcontext(node)


MIRROR = program_with("class CartSizes", "docs/replicas/mirrors.md")


def check_mirror(program=MIRROR, **options):
    page = module_of(program)

    @asynccontextmanager
    async def open_shop(node, folder):
        with closing(sqlite3.connect(folder / "carts.db")) as database:
            async with node.replicator.mirror("cart/", page.CartSizes(database)) as mirror:
                yield SimpleNamespace(keys=node.replicator, mirror=mirror, database=database)

    async def add(shop, key, item, seconds, turns):
        update = shop.keys.update(key, ORSet, lambda cart: cart.add(item), expires_after=seconds, timeout=1)
        with contextlib.suppress(UnconfirmedExpiryError):
            await completes(update, turns)

    async def delete(shop, key, turns):
        await completes(shop.keys.delete(key), turns)

    async def the_copy_equals_the_keys(shop, _calls):
        await shop.mirror.catch_up()
        sizes = {key: len(await shop.keys.get(key, ORSet)) async for key in shop.keys.keys("cart/")}
        assert dict(shop.database.execute("SELECT key, size FROM carts")) == sizes

    keys = st.sampled_from(["cart/ana", "cart/ben", "cart/cleo"])
    adding = {"key": keys, "item": st.integers(1, 5), "seconds": st.sampled_from([None, None, 3600]), "turns": TURNS}
    check_application(
        open_shop, {add: adding, delete: {"key": keys, "turns": TURNS}}, the_copy_equals_the_keys, **options
    )


MIGRATION = program_with("def migrate(", "docs/replicas/migrating-streams.md")


def check_migration(program=MIGRATION, **options):
    page = module_of(program)

    async def pay(node):
        plain = Repository(node.journal, page.ACCOUNT, page.Paid, prefix="account-")
        for name, cents in (("ada", 1), ("ben", 10), ("ada", 100), ("ada", 1000)):
            await plain.execute(name, page.Paid(cents))

    async def migrate(node, turns):  # only the first node has plain streams
        return await completes(page.migrate(node, "account-", "shared-account-"), turns) and node.replica_id == "a"

    async def each_event_is_copied_once(node, calls):
        accounts = Repository(node.journal, page.ACCOUNT, page.Paid, prefix="shared-account-", home="a")
        balances = [(await accounts.load(name)).state for name in ("ada", "ben")]
        assert balances in (
            [[1101, 10]] if of("migrate", calls)[0] else [[0, 0], [1, 0], [1, 10], [101, 10], [1101, 10]]
        )

    check_application(
        only_node, {migrate: {"turns": TURNS}}, each_event_is_copied_once, prepare=pay, local=["account-"], **options
    )


EVENTS_PAGE = "docs/replicas/replicated-events.md"
_LOOP = (Path(__file__).parents[3] / EVENTS_PAGE).read_text(encoding="utf-8").split("```py\n")[1].split("```")[0]
RESOLVER = program_with("class Renamed", EVENTS_PAGE) + "async def resolve(stream):\n" + textwrap.indent(_LOOP, "    ")


def check_resolver(program=RESOLVER, **options):
    page, numbers = module_of(program), count()
    page.contextlib, page.ExpectedVersionError = contextlib, ExpectedVersionError

    def product_on(node):
        return node.journal.replicated_event_stream("p", page.Renamed, replica_id=node.replica_id, follows="observed")

    @asynccontextmanager
    async def open_site(node, _folder):
        async with asyncio.TaskGroup() as tasks:  # one site resolves, in two workers
            workers = [tasks.create_task(page.resolve(product_on(node))) for _ in range(2 * (node.replica_id == "a"))]
            yield node
            for worker in workers:
                worker.cancel()

    async def rename(node, turns):
        product = product_on(node)
        await product.records().run_collect()
        await completes(product.persist(page.Renamed(f"name {next(numbers)}"), tags="edit"), turns)

    async def conflicts_end_and_no_stored_edit_is_overwritten(node, _calls):
        latest = ConcurrentVersions()
        async for record in product_on(node).records():
            if node.replica_id == "a" and "edit" not in record.tags:  # a resolution, in the order of its own journal
                assert latest.is_concurrent
                assert record.data == latest.last_written().data
            latest = latest.adding(record)
        assert not latest.is_concurrent
        return [record.data.name for record in latest]

    check_application(open_site, {rename: {"turns": TURNS}}, conflicts_end_and_no_stored_edit_is_overwritten, **options)


FORM = program_with("def save(", "docs/replicas/concurrent-edits.md")


def check_form(program=FORM, **options):
    page = module_of(replaced(program, 'replica_id="berlin", follows', "replica_id=journal.site, follows"))

    def product_on(node):
        return node.journal.replicated_event_stream(
            "product-1", page.Renamed, replica_id=node.replica_id, follows="observed"
        )

    async def edit(node, age, turns):
        """Save a form that was opened some events ago. The new name says what the form has shown."""
        shown = max(0, await product_on(node).sequence_number() - age)
        journal = SimpleNamespace(replicated_event_stream=node.journal.replicated_event_stream, site=node.replica_id)
        await completes(page.save(journal, str(shown), shown), turns)

    async def no_save_has_replaced_an_edit_that_its_form_had_not_shown(node, _calls):
        async for record in product_on(node).records():
            if record.replica_id == node.replica_id:
                assert (int(record.data.name), record.is_concurrent) == (record.sequence_number - 1, False)

    actions = {edit: {"age": st.sampled_from([0, 0, 1]), "turns": TURNS}}
    check_application(only_node, actions, no_save_has_replaced_an_edit_that_its_form_had_not_shown, **options)


HALLS = program_with("def if_free(", "docs/replicas/replicated-aggregates.md")


def check_halls(program=HALLS, **options):
    page = module_of(program)

    async def reserve(halls, seat, guest, turns):
        return await completes(halls.execute("hall", page.Reserved(seat, guest)), turns)

    async def cancel(halls, guest, turns):
        await completes(halls.execute("hall", page.Cancelled(1, guest)), turns)

    async def each_seat_has_one_of_its_guests(halls, calls):
        hall = (await halls.load("hall")).state
        certain, possible = (
            {(call.arguments["seat"], call.arguments["guest"]) for call in each} for each in of("reserve", calls)
        )
        assert set(hall.items()) <= possible
        assert {seat for seat, _ in certain} - {1} <= set(hall)  # only seat 1 is ever cancelled
        return hall

    guests = st.sampled_from(["Ada", "Grace"])
    actions = {
        reserve: {"seat": st.integers(1, 3), "guest": guests, "turns": TURNS},
        cancel: {"guest": guests, "turns": TURNS},
    }
    check_application(
        lambda node, _: nullcontext(page.halls(node)), actions, each_seat_has_one_of_its_guests, **options
    )


IMPORT = program_with("def import_prices(", "docs/programs/records-on-the-server.md")


def check_import(program=IMPORT, **options):
    page, office = module_of(program), SimpleNamespace()

    async def rows(_query):
        return Source.from_iterable(office.table.items())

    async def connected():
        return nullcontext(SimpleNamespace(execute=rows))

    @asynccontextmanager
    async def open_prices(node, folder):
        async with Records.open(node, folder / "index.db") as records:
            yield SimpleNamespace(name=node.replica_id, prices=await records.collection("prices", page.Price))

    async def begin(_member):
        office.table, office.imported, office.lock = {}, {}, asyncio.Lock()

    async def import_table(member, table, turns):
        if member.name == "a":  # "on one member only"
            async with office.lock:
                office.table, office.imported = table, None
                if await completes(page.import_prices(member.prices), turns):
                    office.imported = table

    async def all_members_have_the_imported_table(member, _calls):
        prices = {key: price.cents for key, price in (await member.prices.find()).items()}
        assert office.imported in (None, prices)
        return prices

    page.connected = connected
    tables = st.dictionaries(st.sampled_from(["tea", "jam", "oil"]), st.integers(1, 3))
    actions = {import_table: {"table": tables, "turns": TURNS}}
    check_application(open_prices, actions, all_members_have_the_imported_table, prepare=begin, **options)


BROKER = program_with("def consume(", "docs/programs/other-systems.md")


def check_consumer(program=BROKER, **options):
    page, acknowledged = module_of(program), set()

    async def begin(_node):
        acknowledged.clear()

    async def deliver(node, order, turns):  # each node is a warehouse, and a broker can repeat any message
        async def ack():
            acknowledged.add((node.replica_id, order))

        message = SimpleNamespace(data=f'{{"order": "{order}"}}', headers={"Nats-Msg-Id": f"id-{order}"}, ack=ack)
        await completes(page.consume(message, node.journal), turns)

    async def each_acknowledged_message_is_stored_once(node, _calls):
        orders = [record.data.order async for record in node.journal.records(types=page.Placed)]
        assert len(set(orders)) == len(orders)
        assert {order for name, order in acknowledged if name == node.replica_id} <= set(orders)

    actions = {deliver: {"order": st.sampled_from("123456"), "turns": TURNS}}
    check_application(
        only_node, actions, each_acknowledged_message_is_stored_once, prepare=begin, local=["order-"], **options
    )


def check_cart(**options):
    async def change(node, turns, **arguments):
        change = partial(offline_cart.change, arguments=Namespace(**arguments))
        return await completes(node.replicator.update("cart", ORMap, change), turns)

    async def add(node, product, count, turns):
        return await change(node, turns, command="add", product=product, count=count)

    async def remove_milk(node, turns):
        await change(node, turns, command="remove", product="milk")

    async def additions_add_up(node, calls):
        cart = (await node.replicator.get("cart", ORMap)).value
        least, most = Counter(), Counter()
        for total, additions in zip((least, most), of("add", calls), strict=True):
            for call in additions:
                total[call.arguments["product"]] += call.arguments["count"]
        assert least["bread"] <= cart.get("bread", 0) <= most["bread"]
        assert 0 <= cart.get("milk", 0) <= most["milk"]

    adding = {"product": st.sampled_from(["milk", "bread"]), "count": st.integers(1, 3), "turns": TURNS}
    check_application(only_node, {add: adding, remove_milk: {"turns": TURNS}}, additions_add_up, **options)


def check_task_board(**options):
    async def set_up(node):
        await node.replicator.update("board", Tree, task_board.set_up)

    async def move(node, column, turns):
        await completes(node.replicator.update("board", Tree, lambda board: board.move("card-1", column)), turns)

    async def edit(node, turns):
        change = partial(task_board.set_title, card="card-1", title="edited")
        return await completes(node.replicator.update("board", Tree, change), turns)

    async def the_card_is_there_once_with_its_edit(node, calls):
        board = await node.replicator.get("board", Tree)
        assert sorted(card for column in board.children() for card in board.children(column)) == ["card-1", "card-2"]
        assert board["card-1"]["title"] == "edited" or not of("edit", calls)[0]

    actions = {move: {"column": st.sampled_from(["todo", "doing", "done"]), "turns": TURNS}, edit: {"turns": TURNS}}
    check_application(only_node, actions, the_card_is_there_once_with_its_edit, prepare=set_up, **options)


def check_chat(**options):
    terminals, numbers, had_seen = ContextVar("terminals"), count(), {}

    @asynccontextmanager
    async def open_chat(node, _folder):
        terminals.set(terminal := SimpleNamespace(node=node, keyboard=Source.queue(), screen=[]))
        arguments = Namespace(name=node.replica_id, data=None, listen=None, peer=[], discover=False)
        async with asyncio.TaskGroup() as tasks:
            program = tasks.create_task(chat.chat(arguments))
            yield terminal
            program.cancel()

    async def say(terminal):
        had_seen[line := f"line {next(numbers)}"] = set(terminal.screen)
        await terminal.keyboard.put(line)

    async def each_line_is_shown_once_below_those_that_its_writer_had_seen(terminal, _calls):
        stored = await terminal.node.journal.records(types=chat.Said).run_collect()
        conversation = [record.data.text for record in sorted(stored, key=chat.place)]
        assert sorted(terminal.screen) == sorted(conversation)
        for lines in (terminal.screen, conversation):
            assert all(had_seen[line] <= set(lines[:index]) for index, line in enumerate(lines))
        return conversation

    with patch.multiple(
        chat,
        Node=SimpleNamespace(open=lambda *_, **__: nullcontext(terminals.get().node)),
        typed=lambda: terminals.get().keyboard,
        show=lambda record: terminals.get().screen.append(record.data.text),
    ):
        check_application(open_chat, {say: {}}, each_line_is_shown_once_below_those_that_its_writer_had_seen, **options)


CHECKS = [
    check_mirror,
    check_migration,
    check_resolver,
    check_form,
    check_halls,
    check_import,
    check_consumer,
    check_cart,
    check_task_board,
    check_chat,
]


@pytest.mark.parametrize("check", CHECKS)
def test_a_program_keeps_its_promises(check):
    check(strict=True, seed=0, max_examples=QUICK_STORIES)


@pytest.mark.soak
@pytest.mark.parametrize("check", CHECKS)
def test_a_program_keeps_its_promises_in_many_more_stories(check):
    check(strict=True, seed=1, max_examples=scaled(SOAK_STORIES))


CARELESS_RESOLVER = replaced(
    replaced(RESOLVER, ", expected_version=record.sequence_number", ""), "(ExpectedVersionError)", "(Exception)"
)
MISTAKES = {
    "a consumer without event ids": (check_consumer, replaced(BROKER, ', event_id=headers["Nats-Msg-Id"]', "")),
    "a mirror that keeps deleted keys": (check_mirror, replaced(MIRROR, "WHERE key = ?", "WHERE stamp = ?")),
    "a migration without event ids": (check_migration, replaced(MIGRATION, "event_id=record.id, ", "")),
    "a resolver without a version": (check_resolver, CARELESS_RESOLVER),
    "a form without a version": (check_form, replaced(FORM, ", expected_version=shown_version", "")),
    "an import that deletes nothing": (check_import, replaced(IMPORT, "stored.keys() - wanted.keys()", "[]")),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", MISTAKES)
def test_the_stories_find_a_mistake(name):
    check, program = MISTAKES[name]
    with pytest.raises(AssertionError, match="the invariant fails"):
        check(program, strict=True, seed=0, max_examples=20)
