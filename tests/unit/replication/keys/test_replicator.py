"""Getting and updating keys of one replica."""

import anyio
import pytest

from calliope.errors import JournalClosedError, StorageError, StorageFullError
from crdts import BoundedCounter, GCounter, InsufficientRightsError, LWWRegister, ORMap, ORSet, PNCounter
from replication.errors import KeyTypeError, ReplicationError, StaleValueError
from replication.keys.version_token import VersionToken
from tests.unit.replication.keys.replicators import exchange, new_store, running, two_replicas, value_of

pytestmark = pytest.mark.anyio


async def settle():
    await anyio.wait_all_tasks_blocked()


async def test_an_unknown_key_has_the_empty_value():
    async with running() as a:
        assert await value_of(a, "visits", GCounter) == 0
        assert await a.replicator.find("visits") is None
        assert a.store.commits == []


async def test_update_submits_the_changes_of_a_value():
    async with running() as a:
        visits = await a.replicator.get("visits", GCounter)
        visits.increment(5)
        assert await value_of(a, "visits", GCounter) == 0
        token = await a.replicator.update("visits", visits)
        assert token == VersionToken("a~01", 1)
        assert visits.value == await value_of(a, "visits", GCounter) == 5


async def test_a_value_is_updated_again_and_again():
    async with running() as a:
        cart = await a.replicator.get("cart", ORSet)
        for number in range(3):
            cart.add(number)
            await a.replicator.update("cart", cart)
        assert cart.value == await value_of(a, "cart", ORSet) == {0, 1, 2}


async def test_a_function_changes_the_current_value():
    async with running() as a:
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        await a.replicator.update("cart", ORSet[str], lambda cart: [cart.remove("milk"), cart.add("bread")])
        assert await value_of(a, "cart", ORSet) == {"bread"}


async def test_an_update_without_operations_writes_nothing():
    async with running() as a:
        assert await a.replicator.update("visits", await a.replicator.get("visits", GCounter)) == VersionToken(
            "a~01", 0
        )
        await a.replicator.update("visits", GCounter, lambda visits: None)
        assert a.store.commits == []


async def test_two_tasks_with_values_of_their_own_lose_nothing():
    async with running() as a:
        one, other = [await a.replicator.get("cart", ORSet) for _ in range(2)]
        one.add("milk")
        other.add("milk")
        other.add("bread")
        one.remove("milk")
        await a.replicator.update("cart", other)
        await a.replicator.update("cart", one)
        assert one.value == await value_of(a, "cart", ORSet) == {"milk", "bread"}


@pytest.mark.slow
async def test_many_tasks_share_commits_and_lose_nothing():
    async with running() as a:

        async def count():
            for _ in range(20):
                await a.replicator.update("visits", GCounter, lambda visits: visits.increment())

        async with anyio.create_task_group() as tasks:
            for _ in range(64):
                tasks.start_soon(count)
        assert await value_of(a, "visits", GCounter) == 64 * 20
        assert len(a.store.commits) < 64


async def test_many_tasks_that_share_one_value_lose_nothing():
    async with running() as a:
        visits = await a.replicator.get("visits", GCounter)

        async def count():
            visits.increment()
            await a.replicator.update("visits", visits)

        async with anyio.create_task_group() as tasks:
            for _ in range(20):
                tasks.start_soon(count)
        assert visits.value == await value_of(a, "visits", GCounter) == 20


@pytest.mark.slow
async def test_one_update_of_many_operations_is_one_change():
    async with running() as a:
        await a.replicator.update("cart", ORSet, lambda cart: [cart.add(n) for n in range(20_000)])
        ((change,),) = a.store.commits
        assert (change.stream_id, change.writer, change.counter, len(change.items)) == ("cart", "a~01", 1, 20_000)


@pytest.mark.slow
async def test_an_update_is_visible_only_after_it_is_durable():
    async with running() as a:
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "visits", GCounter, GCounter.increment)
            await settle()
            assert await value_of(a, "visits", GCounter) == 0
            a.store.gate.set()
        assert await value_of(a, "visits", GCounter) == 1


@pytest.mark.slow
async def test_updates_build_on_pending_updates():
    async with running() as a:
        a.store.gate = anyio.Event()
        seen = []

        def assign(register):
            seen.append(register.value)
            register.assign(len(seen))

        async with anyio.create_task_group() as tasks:
            for _ in range(3):
                tasks.start_soon(a.replicator.update, "last", LWWRegister, assign)
                await settle()
            a.store.gate.set()
        assert seen == [None, 1, 2]
        assert await value_of(a, "last", LWWRegister) == 3


async def test_a_failed_commit_leaves_state_and_value_as_before():
    async with running() as a:
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("bread"))
        cart = await a.replicator.get("cart", ORSet)
        cart.add("milk")
        a.store.error = StorageFullError("no room")
        with pytest.raises(StorageFullError):
            await a.replicator.update("cart", cart)
        with pytest.raises(StorageFullError):
            await a.replicator.update("cart", ORSet, lambda cart: cart.add("beer"))
        assert cart.value == {"bread", "milk"}
        assert await value_of(a, "cart", ORSet) == {"bread"}
        a.store.error = None
        await a.replicator.update("cart", cart)
        assert await value_of(a, "cart", ORSet) == {"bread", "milk"}


@pytest.mark.slow
async def test_updates_that_build_on_a_failed_commit_fail_too():
    async with running() as a:
        a.store.gate, errors = anyio.Event(), []

        async def add(element):
            try:
                await a.replicator.update("cart", ORSet, lambda cart: cart.add(element))
            except StorageFullError as error:
                errors.append(error)

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(add, "milk")
            await settle()
            tasks.start_soon(add, "bread")
            await settle()
            a.store.error = StorageFullError("no room")
            a.store.gate.set()
        assert len(errors) == 2
        a.store.error = None
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("beer"))
        assert await value_of(a, "cart", ORSet) == {"beer"}


async def test_a_commit_that_failed_without_a_known_outcome_is_read_back():
    async with running() as a:
        a.store.loses_replies = True
        with pytest.raises(StorageError):
            await a.replicator.update("visits", GCounter, lambda visits: visits.increment(5))
        a.store.loses_replies = False
        await a.replicator.update("visits", GCounter, lambda visits: visits.increment(2))
        assert await value_of(a, "visits", GCounter) == 7
        assert [changes[0].counter for changes in a.store.commits] == [1, 2]


@pytest.mark.slow
async def test_a_cancelled_update_that_was_submitted_is_written_as_a_whole():
    async with running() as a:
        a.store.gate = anyio.Event()
        cart = await a.replicator.get("cart", ORSet)
        cart.add("milk")
        cart.add("bread")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "cart", cart)
            await settle()
            tasks.cancel_scope.cancel()
        a.store.gate.set()
        cart.add("beer")
        await a.replicator.update("cart", cart)
        assert await value_of(a, "cart", ORSet) == cart.value == {"milk", "bread", "beer"}


async def test_a_function_that_raises_has_changed_nothing():
    async with running() as a:

        def fail(cart):
            cart.add("milk")
            raise RuntimeError("no milk")

        with pytest.raises(RuntimeError, match="no milk"):
            await a.replicator.update("cart", ORSet, fail)
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("bread"))
        assert await value_of(a, "cart", ORSet) == {"bread"}


@pytest.mark.slow
async def test_rights_are_not_spent_twice_by_updates_that_are_under_way():
    async with running() as a:
        await a.replicator.update("stock", BoundedCounter, lambda stock: stock.increment(3))
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "stock", BoundedCounter, lambda stock: stock.decrement(2))
            await settle()
            with pytest.raises(InsufficientRightsError):
                await a.replicator.update("stock", BoundedCounter, lambda stock: stock.decrement(2))
            a.store.gate.set()
        assert await value_of(a, "stock", BoundedCounter) == 1


async def test_a_function_must_be_a_plain_one():
    async with running() as a:

        async def add(cart):
            cart.add("milk")

        with pytest.raises(TypeError, match="plain function"):
            await a.replicator.update("cart", ORSet, add)
        with pytest.raises(TypeError, match="a function"):
            await a.replicator.update("cart", ORSet)
        assert await value_of(a, "cart", ORSet) == set()


async def test_a_function_must_not_adopt_foreign_operations():
    async with running() as a:
        other = GCounter("elsewhere")
        other.increment()
        with pytest.raises(ValueError, match="not apply or merge"):
            await a.replicator.update("visits", GCounter, lambda visits: visits.merge(other))
        assert await value_of(a, "visits", GCounter) == 0


async def test_a_value_that_a_function_let_escape_cannot_be_changed():
    async with running() as a:
        escaped = []
        await a.replicator.update("visits", GCounter, lambda visits: [visits.increment(), escaped.append(visits)])
        with pytest.raises(ReplicationError, match="had returned"):
            escaped[0].increment()
        await a.replicator.update("visits", GCounter, lambda visits: visits.increment())
        assert await value_of(a, "visits", GCounter) == 2


async def test_a_key_has_one_type():
    async with running() as a:
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        for attempt in (
            a.replicator.get("cart", GCounter),
            a.replicator.update("cart", GCounter, GCounter.increment),
        ):
            with pytest.raises(KeyTypeError) as caught:
                await attempt
            assert (caught.value.key, caught.value.expected, caught.value.actual) == ("cart", "GCounter", "ORSet")


@pytest.mark.slow
async def test_a_pending_update_fixes_the_type_of_its_key():
    async with running() as a:
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "k", ORSet, lambda value: value.add(1))
            await settle()
            with pytest.raises(KeyTypeError):
                await a.replicator.update("k", GCounter, GCounter.increment)
            a.store.gate.set()


@pytest.mark.parametrize("crdt_type", [int, "ORSet", None, ORSet("a")], ids=repr)
async def test_an_invalid_type_is_rejected(crdt_type):
    async with running() as a:
        with pytest.raises(TypeError):
            await a.replicator.get("k", crdt_type)


@pytest.mark.parametrize("key", ["", "a\0b", "ü" * 257, "\ud800"], ids=ascii)
async def test_an_invalid_key_is_rejected(key):
    async with running() as a:
        with pytest.raises(ValueError, match="key"):
            await a.replicator.get(key, ORSet)
        with pytest.raises(ValueError, match="key"):
            await a.replicator.update(key, ORSet, lambda cart: cart.add(1))
        with pytest.raises(ValueError, match="key"):
            a.replicator.updates(key)


async def test_only_values_that_were_handed_out_for_the_key_are_submitted():
    async with running() as a:
        with pytest.raises(ValueError, match="does not come from `get`"):
            await a.replicator.update("visits", GCounter("a~01"))
        visits = await a.replicator.get("visits", GCounter)
        visits.increment()
        with pytest.raises(ValueError, match="'visits'"):
            await a.replicator.update("other", visits)
        await a.replicator.update("visits", visits)


@pytest.mark.slow
async def test_an_update_too_large_for_the_journal_is_refused_and_changes_nothing():
    async with running() as a:
        with pytest.raises(ValueError, match="at most"):
            await a.replicator.update("k", ORSet, lambda value: value.add("x" * 800_000))
        with pytest.raises(ValueError, match="at most"):
            await a.replicator.update("k", ORSet, lambda value: [value.add(n) for n in range(100_001)])
        await a.replicator.update("k", ORSet, lambda value: value.add(1))
        assert await value_of(a, "k", ORSet) == {1}


async def test_a_value_too_large_for_the_journal_is_refused_and_can_be_given_up():
    async with running() as a:
        value = await a.replicator.get("k", ORSet)
        value.add("x" * 800_000)
        with pytest.raises(ValueError, match="at most"):
            await a.replicator.update("k", value)
        assert await value_of(a, "k", ORSet) == set()
        await a.replicator.update("k", ORSet, lambda value: value.add(1))
        assert await value_of(a, "k", ORSet) == {1}


async def test_a_replicator_can_switch_to_another_log():
    async with running() as a:
        visits = await a.replicator.get("visits", GCounter)
        visits.increment()
        await a.replicator.update("visits", visits)
        visits.increment()
        await a.replicator._machinery.use_log("a~02")
        with pytest.raises(StaleValueError):
            await a.replicator.update("visits", visits)
        assert visits.value == 2
        token = await a.replicator.update("visits", GCounter, lambda value: value.increment(10))
        assert token == VersionToken("a~02", 1)
        assert a.store.commits[-1][0].writer == "a~02"
        assert await value_of(a, "visits", GCounter) == 11


@pytest.mark.slow
@pytest.mark.parametrize("by_another_process", [False, True])
async def test_an_update_that_waits_while_the_log_changes_is_prepared_again(by_another_process):
    async with running() as a:
        use_log = a.store.use_log if by_another_process else a.replicator._machinery.use_log
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "visits", GCounter, GCounter.increment)
            await settle()
            for _ in range(3):
                tasks.start_soon(a.replicator.update, "visits", GCounter, GCounter.increment)
            await settle()
            tasks.start_soon(use_log, "a~02")
            await settle()
            a.store.gate.set()
        assert await value_of(a, "visits", GCounter) == 4
        assert {change.writer for changes in a.store.commits[1:] for change in changes} == {"a~02"}
        async with running(log_id="b~01") as b:
            await exchange(a, b)
            assert await value_of(b, "visits", GCounter) == 4


async def test_updates_fail_when_the_replicator_ends():
    store = await new_store()
    async with running(store) as a:
        await a.replicator.update("visits", GCounter, GCounter.increment)
    with pytest.raises(JournalClosedError):
        await a.replicator.update("visits", GCounter, GCounter.increment)
    assert (await a.replicator.get("visits", GCounter)).value == 1


@pytest.mark.slow
async def test_a_closed_journal_ends_the_replicator():
    store = await new_store()
    async with running(store) as a:
        await store.aclose()
        await settle()
        with pytest.raises(JournalClosedError):
            await a.replicator.wait_until("visits", lambda visits: True)


async def test_maps_are_updated_whole():
    async with two_replicas() as (a, b):
        await a.replicator.update("profile", ORMap, lambda m: m.update("visits", PNCounter, PNCounter.increment))
        await exchange(a, b)
        assert await value_of(b, "profile", ORMap) == {"visits": 1}
