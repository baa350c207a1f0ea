"""A replica that cannot read a part of a key raises an error, keeps the key, and reads it after its upgrade."""

import json
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any, NamedTuple

import anyio
import pytest
from msgspec.structs import replace

from calliope.stores.versioned import log_entry
from crdts import Crdt, GCounter, ORList, ORMap, ORSet, VersionVector
from replication import EndOfPresent, KeyTypeError, UnreadableKey, UnreadableKeyError
from replication.keys.states.endings import ANEW
from replication.keys.states.skipped import SKIPPED
from tests.unit.replication.keys.bids import BIDS, NAME, release, use_releases
from tests.unit.replication.keys.expiring import Wall
from tests.unit.replication.keys.replicators import EVERYTHING, names, new_store, running, send, value_of, written

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(autouse=True)
def releases(monkeypatch):
    use_releases(monkeypatch)


def bid_and_withdraw(lot):
    lot.bid(90)
    lot.withdraw(90)
    lot.bid(7)


class Case(NamedTuple):
    reader: int
    writer: int
    crdt_type: type[Crdt]
    change: Callable[[Any], object]
    is_snapshot: bool
    named: str = NAME


def in_map(lots):
    lots.update("a", ORMap, lambda inner: inner.update("b", BIDS[2], bid_and_withdraw))


def in_list(lots):
    lots.insert(0, ORMap, in_map)


CASES = {
    f"{kind} by {'snapshot' if is_snapshot else 'log'}": Case(0, 2, crdt_type, change, is_snapshot)
    for kind, crdt_type, change in [
        ("type", BIDS[2], bid_and_withdraw),
        ("map", ORMap, in_map),
        ("list", ORList, in_list),
    ]
    for is_snapshot in (False, True)
} | {
    "action": Case(1, 2, BIDS[2], bid_and_withdraw, is_snapshot=False, named=f"{NAME} has no action 'withdraw'"),
    "action in a map": Case(1, 2, ORMap, in_map, is_snapshot=False, named=f"{NAME} has no action 'withdraw'"),
    "state": Case(2, 3, BIDS[3], bid_and_withdraw, is_snapshot=True),
}
each_case = pytest.mark.parametrize("case", CASES.values(), ids=CASES)


async def stores_of(case: Case, *, is_deleted: bool = False):
    """Return the store of a writer, that of a reader which has received its keys, and the value of "lot"."""
    store = await new_store("r~01")
    with release(case.writer):
        async with running(log_id="w~01") as writer:
            await writer.replicator.update("lot", case.crdt_type, case.change)
            await writer.replicator.update("visits", GCounter, GCounter.increment)
            if is_deleted:
                await writer.replicator.delete("lot")
            value = await value_of(writer, "lot", case.crdt_type)
            states = (await writer.replicator._machinery.export_states("", EVERYTHING)).states
    with release(case.reader):
        async with running(store) as reader:
            if case.is_snapshot:
                await reader.replicator._machinery.merge_states(states)
                await reader.replicator._machinery.install(writer.store.vector)
            else:
                await send(writer.store, store)
    return writer.store, store, value


@each_case
async def test_every_call_raises_and_an_upgrade_reads_everything(case):
    _, store, value = await stores_of(case)
    crdt_type = BIDS.get(case.reader, GCounter) if case.crdt_type.type_name == NAME else case.crdt_type
    with release(case.reader):
        async with running(store) as reader:
            keys = reader.replicator
            for call in (
                lambda: keys.get("lot", crdt_type),
                lambda: keys.get("lot", GCounter, replicas="all"),
                lambda: keys.find("lot"),
                lambda: keys.by_type("lot"),
                lambda: keys.get_past("lot", crdt_type, VersionVector()),
                lambda: keys.update("lot", crdt_type, crdt_type.clear),
                lambda: keys.update("lot", GCounter, GCounter.increment, request_id="once"),
                lambda: keys.delete("lot"),
                lambda: keys.expire("lot", 5),
                lambda: keys.wait_until("lot", lambda _: True),
                lambda: keys.updates("lot", end_of_present=True).take(1).run_collect(),
            ):
                with pytest.raises(UnreadableKeyError, match=case.named):
                    await call()
            assert not store.commits
            assert await names(reader) == ["lot", "visits"]
            assert await value_of(reader, "visits", GCounter) == 1
            await keys.checkpoint()
    with release(case.writer):
        async with running(store) as upgraded:
            assert await value_of(upgraded, "lot", case.crdt_type) == value


@each_case
async def test_a_deleted_key_is_not_listed(case):
    _, store, _ = await stores_of(case, is_deleted=True)
    with release(case.reader):
        async with running(store) as reader:
            assert await names(reader) == ["visits"]
            await reader.replicator.checkpoint()
            assert await names(reader) == ["visits"]


@pytest.mark.parametrize("case", ["type by log", "type by snapshot"])
async def test_a_deleted_key_of_an_unknown_type_takes_another_type(case):
    _, store, _ = await stores_of(CASES[case], is_deleted=True)
    with release(0):
        async with running(store) as reader:
            assert await reader.replicator.find("lot") is None
            await reader.replicator.update("lot", GCounter, GCounter.increment)
            assert (await reader.replicator.find("lot")).value == 1
    async with running(store) as upgraded:
        assert await value_of(upgraded, "lot", GCounter) == 1


async def test_a_value_from_before_the_unreadable_change_cannot_be_submitted():
    source = BIDS[2]("w~01")
    with release(1):
        async with running() as reader:
            await reader.store.receive([written("lot", source.bid(90))])
            lot = await reader.replicator.get("lot", BIDS[1])
            lot.bid(91)
            await reader.store.receive([written("lot", source.withdraw(90), number=2)])
            with pytest.raises(KeyTypeError, match="withdraw"):
                await reader.replicator.update("lot", lot)


async def test_the_readable_beginning_of_a_change_stays_if_its_writer_has_forgotten_keys():
    source = BIDS[2]("w~01")
    source.clear()
    [change] = written("lot", source.bid(7), source.withdraw(90)).changes
    with release(1):
        async with running() as reader:
            await reader.store.receive([log_entry("w~01", 1, "operations", [replace(change, metadata={ANEW: True})])])
            await reader.replicator.checkpoint()
    async with running(reader.store) as upgraded:
        assert await value_of(upgraded, "lot", BIDS[3]) == {7}


async def test_a_type_that_is_imported_after_its_changes_arrived_shows_them():
    with release(0):
        async with running() as reader:
            await reader.store.receive([written("lot", BIDS[3]("w~01").bid(7))])
            with pytest.raises(UnreadableKeyError):
                await reader.replicator.find("lot")
            with release(3):
                assert await value_of(reader, "lot", BIDS[3]) == {7}


async def test_a_check_that_fails_with_any_error_sets_the_change_aside(monkeypatch):
    monkeypatch.setitem(BIDS[1]._actions, "bid", lambda amount: amount + 1)
    with release(1):
        async with running() as reader:
            await reader.store.receive([written("lot", BIDS[2]("w~01").bid((90, "EUR")))])
            with pytest.raises(UnreadableKeyError, match="action 'bid': TypeError"):
                await reader.replicator.get("lot", BIDS[1])


async def test_a_follower_of_a_prefix_keeps_no_old_value_and_can_go_on(caplog):
    source = BIDS[2]("w~01")
    with release(1):
        async with running() as reader:
            await reader.store.receive([written("lot", source.bid(90))])
            await reader.replicator.update("visits", GCounter, GCounter.increment)
            plain = reader.replicator.updates(prefix="", end_of_present=True)
            marked = reader.replicator.updates(prefix="", unreadable=True)
            async with aclosing(aiter(plain)) as first, aclosing(aiter(marked)) as second:
                for stream in (first, second):
                    assert [(await anext(stream)).key for _ in range(2)] == ["lot", "visits"]
                assert await anext(first) == EndOfPresent()
                await reader.store.receive([written("lot", source.withdraw(90), number=2)])
                await reader.replicator.update("visits", GCounter, GCounter.increment)
                with pytest.raises(UnreadableKeyError, match="withdraw"):
                    await anext(first)
                mark, update = await anext(second), await anext(second)
            assert (type(mark), mark.key, mark.error.actual, update.value.value) == (UnreadableKey, "lot", NAME, 2)
            caplog.clear()
            update, end = await plain.take(2).run_collect()
            assert (update.key, end) == ("visits", EndOfPresent())
            assert "leaves a key out" in caplog.text


@pytest.mark.slow
async def test_a_snapshot_that_cannot_be_read_keeps_an_update_under_way():
    async with running(log_id="w~01") as writer:
        await writer.replicator.update("lot", BIDS[3], lambda lot: lot.bid(1))
        states = (await writer.replicator._machinery.export_states("", EVERYTHING)).states
    with release(2):
        async with running() as reader, anyio.create_task_group() as tasks:
            await reader.replicator.update("lot", BIDS[2], lambda lot: lot.bid(2))
            reader.store.gate = anyio.Event()
            tasks.start_soon(reader.replicator.update, "lot", BIDS[2], lambda lot: lot.bid(3))
            await anyio.wait_all_tasks_blocked()
            await reader.replicator._machinery.merge_states(states)
            state = await reader.replicator._keys.look("lot")
            assert state.is_promised
            reader.store.gate.set()
            await anyio.wait_all_tasks_blocked()
            assert not state.is_promised
            await reader.replicator.checkpoint()
    async with running(reader.store) as upgraded:
        assert await value_of(upgraded, "lot", BIDS[3]) == {1, 2, 3}


def invalid(source: ORSet):
    operation = source.add("bread")
    operation.action = "no such action"
    return operation


async def test_an_invalid_change_can_be_skipped_for_good_but_not_the_next_one():
    source = ORSet("w~01")
    async with running() as reader:
        await reader.store.receive([written("cart", source.add("milk"), invalid(source))])
        with pytest.raises(UnreadableKeyError, match="skip_unreadable"):
            await value_of(reader, "cart", ORSet)
        await reader.replicator.skip_unreadable("cart")
        await reader.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        await reader.replicator.checkpoint()
    async with running(reader.store) as reader:
        assert await value_of(reader, "cart", ORSet) == {"milk", "tea"}
        await reader.store.receive([written("cart", invalid(ORSet("x~01")))])
        with pytest.raises(UnreadableKeyError):
            await value_of(reader, "cart", ORSet)


@pytest.mark.slow
async def test_a_stored_sample_of_skipped_changes_opens():
    sample = json.loads((Path(__file__).parents[3] / "data/stored/skipped-changes-1.json").read_text())
    source, store = ORSet("w~01"), await new_store()
    await store.remember(SKIPPED, bytes.fromhex(sample["fact"]))
    await store.receive([written("cart", source.add("milk"), invalid(source))])
    async with running(store) as reader:
        assert await value_of(reader, "cart", ORSet) == {"milk"}


async def test_a_log_cannot_skip_its_own_change_because_it_would_use_its_counter_again():
    with release(2):
        async with running() as writer:
            await writer.replicator.update("lot", BIDS[2], bid_and_withdraw)
    with release(1):
        async with running(writer.store) as downgraded:
            with pytest.raises(UnreadableKeyError, match="this replica's log"):
                await downgraded.replicator.skip_unreadable("lot")


@pytest.mark.slow
async def test_an_expired_key_keeps_its_time_until_a_program_can_delete_it(caplog):
    source = BIDS[2]("w~01")
    with release(1):
        async with running() as reader:
            wall = Wall(reader)
            await reader.store.receive([written("lot", source.bid(90))])
            await reader.replicator.expire("lot", 5)
            await reader.store.receive([written("lot", source.withdraw(90), source.bid(7), number=2)])
            for _ in range(3):
                await wall.advance(10)
            assert "could not be deleted" in caplog.text
            assert len(reader.store.commits) == 1
    async with running(reader.store) as upgraded:
        wall = Wall(upgraded, wall.now)
        for _ in range(3):
            await wall.advance(60)
        assert not (await upgraded.replicator._keys.look("lot")).is_listed
