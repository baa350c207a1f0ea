"""`update(…, expires_after=)` and deletions change a value and its expiry time together; `expiry` reads the time."""

from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import product

import anyio
import anyio.lowlevel
import pytest

from calliope.errors import StorageError
from calliope.stores.versioned import ENTRY_BYTES_TARGET
from crdts import GCounter, LWWMap, Operation, ORSet
from replication import KeyTypeError, QuorumTimeoutError, UnreadableKeyError
from replication.keys.arguments import EXPIRY_SECONDS_MAX
from replication.keys.expiry_times import register_of
from replication.keys.writes.joint_updates import DELETION
from tests.unit.replication.keys.expiring import START, Cluster, Wall, stored
from tests.unit.replication.keys.replicators import (
    EVERYTHING,
    Peers,
    exchange,
    names,
    new_store,
    running,
    two_replicas,
    value_of,
    written,
)

pytestmark = pytest.mark.anyio


def adding(element):
    return lambda elements: elements.add(element)


async def by_function(replica, key, element="milk", **options):
    await replica.replicator.update(key, ORSet, adding(element), **options)


async def by_value(replica, key, element="milk", **options):
    value = await replica.replicator.get(key, ORSet)
    value.add(element)
    await replica.replicator.update(key, value, **options)


async def renew(replica, key, seconds=3600, **options):
    await replica.replicator.update(key, ORSet, lambda _: None, expires_after=seconds, **options)


async def log_out(replica, key):
    await replica.replicator.delete(key)
    await replica.replicator.expire(key, 0)


async def end_of(replica, key):
    """Return how many seconds after the start a key expires."""
    time = await replica.replicator.expiry(key)
    return time and time.timestamp() - START


async def in_turn(replica, *calls):
    """Let each call get as far as it can while the disk stands still. Then let them all finish."""
    replica.store.gate = anyio.Event()
    async with anyio.create_task_group() as tasks:
        for call in calls:
            tasks.start_soon(call)
            await anyio.wait_all_tasks_blocked()
        replica.store.gate.set()


async def after(steps, call):
    for _ in range(steps):
        await anyio.lowlevel.checkpoint()
    await call()


WRITES = pytest.mark.parametrize("write", [by_function, by_value])

DELETIONS = {
    "delete": lambda keys, key: keys.delete(key),
    "with an id": lambda keys, key: keys.delete(key, request_id="once"),
    "if unchanged": lambda keys, key: keys._write_path.delete_by(key, ORSet.type_name, ORSet.clear),
    "transaction": lambda keys, key: keys._machinery.joint_updates.update(ORSet, {key: DELETION, "other": DELETION}),
    "in bulk": lambda keys, key: keys._machinery.joint_updates.update_in_bulk(ORSet, {key: DELETION}),
}


@WRITES
@pytest.mark.parametrize("request_id", [None, "once"])
async def test_a_value_and_its_time_are_one_log_entry_however_large_the_value_is(write, request_id):
    async with running() as a:
        wall = Wall(a)
        await write(a, "cart", "x" * 2 * ENTRY_BYTES_TARGET, expires_after=timedelta(minutes=1), request_id=request_id)
        assert (len(a.store.commits), a.store.vector["a~01"]) == (1, 1)
        assert await a.replicator.expiry("cart") == datetime.fromtimestamp(START + 60, UTC)
        await wall.advance(59)
        assert await names(a) == ["cart"]
        await wall.advance(1)
        assert (await stored(a), await end_of(a, "cart")) == ([], None)


@pytest.mark.slow
async def test_a_replica_that_holds_only_some_entries_of_a_commit_has_no_value_without_its_time():
    keys = [key for key in map(str, range(3000)) if register_of(key) == register_of("0")][:5]
    async with two_replicas() as (a, b):
        Wall(a), Wall(b)
        large = "x" * ENTRY_BYTES_TARGET
        await in_turn(a, *(partial(by_function, a, key, large, expires_after=60) for key in keys))
        entries = (await a.store.read_log(have=b.store.vector, after=0, bytes_max=EVERYTHING)).entries
        assert (len(a.store.commits), len(entries)) == (2, 5)
        for entry in entries:
            await b.store.receive([entry])
            assert await names(b) == sorted([key for key in keys if await end_of(b, key)])


@pytest.mark.slow
@WRITES
async def test_a_cancelled_or_failed_update_leaves_both_or_neither(write):
    async with running() as a:
        Wall(a)
        outcomes = set()
        for steps in range(8):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(partial(write, a, str(steps), expires_after=60))
                for _ in range(steps):
                    await anyio.lowlevel.checkpoint()
                tasks.cancel_scope.cancel()
            await anyio.wait_all_tasks_blocked()
            outcomes.add((str(steps) in await names(a), await end_of(a, str(steps))))
        assert {(True, 60)} <= outcomes <= {(True, 60), (False, None)}
        a.store.error = StorageError("the disk has failed")
        with pytest.raises(StorageError):
            await write(a, "cart", expires_after=60)
        a.store.error = None
        await write(a, "cart", "tea")
        assert (await value_of(a, "cart", ORSet), await end_of(a, "cart")) == ({"tea"}, None)


async def test_the_time_is_set_without_a_change_and_without_a_value():
    async with running() as a:
        Wall(a)
        await renew(a, "cart", 10)
        assert (await names(a), await end_of(a, "cart")) == ([], 10)
        await by_function(a, "cart")
        await a.replicator.update("cart", await a.replicator.get("cart", ORSet), expires_after=EXPIRY_SECONDS_MAX)
        assert await end_of(a, "cart") == EXPIRY_SECONDS_MAX


async def test_none_a_refusal_and_a_repetition_keep_the_time():
    def fail(cart):
        cart.add("tea")
        raise LookupError

    async with running() as a:
        wall = Wall(a)
        await by_function(a, "cart", expires_after=60, request_id="once")
        await wall.advance(1)
        await by_function(a, "cart", expires_after=60, request_id="once")
        with pytest.raises(LookupError):
            await a.replicator.update("cart", ORSet, fail, expires_after=500)
        with pytest.raises(KeyTypeError):
            await a.replicator.update("cart", GCounter, GCounter.increment, expires_after=500)
        for wrong in (-1, "60", True, float("nan"), EXPIRY_SECONDS_MAX + 1):
            with pytest.raises((TypeError, ValueError), match=rf"^expires_after must be .*, not {wrong!r}"):
                await by_function(a, "cart", "tea", expires_after=wrong)
        await by_function(a, "cart", expires_after=None)
        assert (await value_of(a, "cart", ORSet), await end_of(a, "cart")) == ({"milk"}, 60)


async def test_nothing_is_written_while_the_time_of_a_key_cannot_be_read():
    async with running() as a:
        Wall(a)
        await by_function(a, "cart")
        unknown = LWWMap("b~01").assign("cart", None).to_bytes().replace(b"assign", b"future")
        await a.store.receive([written(register_of("cart"), Operation.from_bytes(unknown))])
        for call in (partial(by_function, a, element="tea", expires_after=5), a.replicator.delete, a.replicator.expiry):
            with pytest.raises(UnreadableKeyError):
                await call("cart")
        assert await value_of(a, "cart", ORSet) == {"milk"}


async def test_the_quorum_of_a_renewal_holds_its_time():
    stores = [await new_store(log_id) for log_id in ("a~01", "b~01")]
    async with running(stores[0], agreement=(peers := Peers(*stores))) as a, running(stores[1]) as b:
        Wall(a), Wall(b)
        await renew(a, "cart", 60, replicas=2)  # without a time, an update of this key would wait for nothing
        assert await end_of(b, "cart") == 60
        peers.silent.append(b.store)
        with pytest.raises(QuorumTimeoutError):
            await renew(a, "cart", 90, replicas=2)
        assert (await end_of(a, "cart"), await end_of(b, "cart")) == (90, 60)


@pytest.mark.slow
@pytest.mark.parametrize("renewal", [renew, lambda a, key: a.replicator.expire(key, 3600)], ids=["update", "expire"])
async def test_a_renewal_does_not_undo_a_logout_that_is_not_durable_yet(renewal):
    async with running() as a:
        Wall(a)
        await by_function(a, "session", expires_after=60)
        await in_turn(a, partial(a.replicator.expire, "session", 0), partial(renewal, a, "session"))
        assert (await names(a), await end_of(a, "session")) == ([], 3600)


@pytest.mark.slow
async def test_concurrent_updates_of_an_expired_key_delete_the_old_value_once():
    async with running() as a:
        wall = Wall(a)
        await by_function(a, "cart", expires_after=60)
        wall.now += 60
        await in_turn(a, *(partial(by_function, a, "cart", number, expires_after=60) for number in range(3)))
        assert (await value_of(a, "cart", ORSet), await end_of(a, "cart")) == ({0, 1, 2}, 120)


@pytest.mark.slow
@pytest.mark.parametrize("deletion", DELETIONS)
async def test_a_deletion_removes_an_earlier_time_in_its_own_commit_and_spares_a_later_one(deletion):
    async with running() as a:
        Wall(a)
        delete, write = partial(DELETIONS[deletion], a.replicator), partial(by_function, a, expires_after=60)
        for key in ("alone", "earlier", "later"):
            await write(key, "old")
        await delete("alone")
        assert (len(a.store.commits), await end_of(a, "alone")) == (4, None)
        await in_turn(a, partial(write, "earlier"), partial(delete, "earlier"))
        await in_turn(a, partial(delete, "later"), partial(write, "later"))
        assert (await names(a), await end_of(a, "earlier"), await end_of(a, "later")) == (["later"], None, 60)


@pytest.mark.parametrize("deletion", DELETIONS)
async def test_a_deletion_beside_an_update_leaves_both_or_neither(deletion):
    async with running(cached_keys_max=2) as a:
        Wall(a)
        outcomes = set()
        for steps in product(range(4), repeat=2):
            await by_function(a, key := str(steps), "old")
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(after, steps[0], partial(by_function, a, key, expires_after=60))
                tasks.start_soon(after, steps[1], partial(DELETIONS[deletion], a.replicator, key))
            outcomes.add((key in await names(a), await end_of(a, key)))
        assert outcomes == {(True, 60), (False, None)}


async def test_a_deletion_with_an_id_is_one_log_entry_with_the_removal_of_its_time():
    async with running() as a:
        Wall(a)
        await by_function(a, "cart", expires_after=60)
        await a.replicator.delete("cart", request_id="once")
        await renew(a, "cart", 90)
        await a.replicator.delete("cart", request_id="once")
        assert (a.store.vector["a~01"], await end_of(a, "cart")) == (3, 90)


ELSEWHERE = {
    "renewal": renew,
    "deletion": lambda replica, key: replica.replicator.delete(key),
    "logout": log_out,
}


async def beside(here, elsewhere, lead_seconds):
    """Let two replicas that share a session make concurrent calls. Return the session and its time afterwards."""
    async with two_replicas(cluster=Cluster("ab")) as (a, b):
        walls = Wall(a), Wall(b)
        await by_function(a, "session", "admin", expires_after=60)
        await exchange(a, b)
        walls[0].now, walls[1].now = START + 5, START + 5 + lead_seconds
        await here(a, "session")
        await elsewhere(b, "session")
        await exchange(a, b)
        for wall in walls:
            wall.now = START + 10
        first, second = [(await value_of(each, "session", ORSet), await end_of(each, "session")) for each in (a, b)]
        assert first == second
        return first


@pytest.mark.parametrize("lead_seconds", [-1, 1])
@pytest.mark.parametrize("elsewhere", ELSEWHERE)
async def test_a_logout_ends_the_session_whatever_another_replica_renews_or_deletes(elsewhere, lead_seconds):
    assert (await beside(log_out, ELSEWHERE[elsewhere], lead_seconds))[0] == set()


async def test_a_logout_also_ends_what_a_concurrent_update_without_a_time_has_added():
    assert await beside(log_out, by_function, 1) == (set(), None)


async def test_a_later_renewal_on_another_replica_brings_back_a_session_that_was_only_expired():
    """The manual states this limit."""
    assert await beside(lambda replica, key: replica.replicator.expire(key, 0), renew, 1) == ({"admin"}, 3606)


async def test_an_update_that_fails_after_it_has_cleared_an_expired_key_takes_no_time_from_a_concurrent_value():
    def fail(_cart):
        raise LookupError

    async with two_replicas(cluster=Cluster("ab")) as (a, b):
        wall, _ = Wall(a, START + 1), Wall(b)
        await by_function(b, "cart", "tea", expires_after=5)
        await by_function(a, "cart", expires_after=5)
        await wall.advance(5)
        with pytest.raises(LookupError):
            await a.replicator.update("cart", ORSet, fail, expires_after=60)
        await exchange(a, b)
        assert await names(a) == []


@pytest.mark.parametrize("lead_seconds", [-1, 1])
async def test_a_deletion_on_another_replica_leaves_the_new_value_with_its_time(lead_seconds):
    write = partial(by_function, expires_after=60)
    assert await beside(write, ELSEWHERE["deletion"], lead_seconds) == ({"milk"}, 65)


async def test_a_later_renewal_on_another_replica_outlasts_a_logout_only_with_what_it_writes():
    """The manual states this limit."""
    assert await beside(log_out, partial(by_function, expires_after=60), 1) == ({"milk"}, 66)
