"""A replicator with peers: their operations, waiting for replicas or a version, and entries that are unreadable."""

import anyio
import pytest

from calliope.stores.versioned import LogEntry, checksum_of
from crdts import GCounter, ORSet, PNCounter, VersionVector
from replication.errors import QuorumTimeoutError, UnreadableKeyError
from replication.keys.version_token import VersionToken
from tests.unit.replication.keys.replicators import Peers, exchange, new_store, running, two_replicas, value_of, written

pytestmark = pytest.mark.anyio


async def settle():
    await anyio.wait_all_tasks_blocked()


async def test_operations_of_others_are_shown():
    async with two_replicas() as (a, b):
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        await exchange(a, b)
        await b.replicator.update("cart", ORSet, lambda cart: [cart.remove("milk"), cart.add("bread")])
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        await exchange(a, b)
        assert await value_of(a, "cart", ORSet) == await value_of(b, "cart", ORSet) == {"milk", "bread"}


async def test_a_removal_in_a_value_keeps_later_additions_of_others():
    async with two_replicas() as (a, b):
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        cart = await a.replicator.get("cart", ORSet)
        await exchange(a, b)
        await b.replicator.update("cart", ORSet, lambda cart: cart.add("milk"))
        await exchange(a, b)
        cart.remove("milk")
        await a.replicator.update("cart", cart)
        await exchange(a, b)
        assert cart.value == await value_of(b, "cart", ORSet) == {"milk"}


@pytest.mark.slow
async def test_pending_updates_stay_pending_when_remote_operations_arrive():
    async with two_replicas() as (a, b):
        await b.replicator.update("n", PNCounter, lambda n: n.increment(10))
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "n", PNCounter, lambda n: n.decrement(1))
            await settle()
            await exchange(b, a)
            assert await value_of(a, "n", PNCounter) == 10
            tasks.start_soon(a.replicator.update, "n", PNCounter, lambda n: n.decrement(n.value))
            await settle()
            a.store.gate.set()
        assert await value_of(a, "n", PNCounter) == 0


async def test_a_quorum_read_shows_what_those_replicas_know():
    stores = [await new_store(f"{name}~01") for name in "abc"]
    async with running(stores[0], agreement=Peers(*stores)) as a, running(stores[1]) as b, running(stores[2]) as c:
        await b.replicator.update("visits", GCounter, GCounter.increment)
        await c.replicator.update("visits", GCounter, GCounter.increment)
        assert await value_of(a, "visits", GCounter) == 0
        assert (await a.replicator.get("visits", GCounter, replicas="majority")).value == 1
        assert (await a.replicator.get("visits", GCounter, replicas=3)).value == 2
        assert await value_of(a, "visits", GCounter) == 2


async def test_an_update_waits_for_as_many_replicas_as_were_asked_for():
    stores = [await new_store(f"{name}~01") for name in "abc"]
    async with running(stores[0], agreement=Peers(*stores)) as a:
        token = await a.replicator.update("visits", GCounter, GCounter.increment, replicas="all")
        assert [store.vector[token.log_id] for store in stores] == [1, 1, 1]


async def test_a_quorum_that_times_out_is_not_rolled_back():
    stores = [await new_store(f"{name}~01") for name in "abc"]
    peers = Peers(*stores)
    peers.silent = [stores[1], stores[2]]
    async with running(stores[0], agreement=peers) as a:
        visits = await a.replicator.get("visits", GCounter)
        visits.increment()
        with pytest.raises(QuorumTimeoutError) as caught:
            await a.replicator.update("visits", visits, replicas="majority")
        assert (caught.value.required, caught.value.acknowledged) == (2, ("a",))
        assert visits.value == await value_of(a, "visits", GCounter) == 1
        with pytest.raises(QuorumTimeoutError):
            await a.replicator.get("visits", GCounter, replicas=2)
        await a.replicator.update("visits", visits)
        assert await value_of(a, "visits", GCounter) == 1


async def test_a_single_replica_agrees_with_itself():
    async with running() as a:
        await a.replicator.update("visits", GCounter, GCounter.increment, replicas="all")
        await a.replicator.update("visits", GCounter, GCounter.increment, replicas="majority")
        with pytest.raises(QuorumTimeoutError) as caught:
            await a.replicator.update("visits", GCounter, GCounter.increment, replicas=2)
        assert (caught.value.required, caught.value.acknowledged) == (2, ("a",))
        assert await value_of(a, "visits", GCounter) == 3
        assert a.replicator.stable() == VersionVector({"a~01": 3})


@pytest.mark.parametrize("replicas", [0, -1, True, "some", 1.5, None], ids=repr)
async def test_an_invalid_number_of_replicas_is_rejected(replicas):
    async with running() as a:
        with pytest.raises(ValueError, match="replicas"):
            await a.replicator.update("visits", GCounter, GCounter.increment, replicas=replicas)
        with pytest.raises(ValueError, match="replicas"):
            await a.replicator.get("visits", GCounter, replicas=replicas)
        assert a.store.commits == []


async def test_a_version_token_waits_for_the_update_on_another_replica():
    async with two_replicas() as (a, b):
        token = await a.replicator.update("visits", GCounter, GCounter.increment)
        seen = []

        async def wait():
            await b.replicator.wait_until_version(VersionToken.parse(str(token)))
            seen.append(await value_of(b, "visits", GCounter))

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(wait)
            await settle()
            assert seen == []
            await exchange(a, b)
        assert seen == [1]
        await a.replicator.wait_until_version(token, timeout=0)


async def test_waiting_for_a_version_times_out():
    async with running() as a:
        with pytest.raises(TimeoutError, match="7@b~01"):
            await a.replicator.wait_until_version(VersionToken("b~01", 7), timeout=0)


@pytest.mark.slow
async def test_a_version_that_comes_with_a_snapshot_is_waited_for_too():
    async with running() as a, anyio.create_task_group() as tasks:
        tasks.start_soon(a.replicator.wait_until_version, VersionToken("b~01", 7))
        await settle()
        await a.replicator._machinery.install(VersionVector({"b~01": 9}))


@pytest.mark.parametrize("text", ["", "7", "@b~01", "x@b~01", "-1@b~01", "7@", "²@b", "9" * 20 + "@b"], ids=ascii)
def test_an_invalid_token_is_rejected(text):
    with pytest.raises(ValueError, match=r".+"):
        VersionToken.parse(text)


async def test_an_unreadable_operation_is_kept_and_does_not_stop_others(caplog):
    async with running() as a:
        source = ORSet("b~01")
        good, odd, later = source.add("milk"), source.add("bread"), source.add("beer")
        odd.type_name = "NoSuchType"
        await a.store.receive([written("cart", good), written("cart", odd, number=2), written("cart", later, number=3)])
        with pytest.raises(UnreadableKeyError, match="NoSuchType"):
            await value_of(a, "cart", ORSet)
        await a.replicator.skip_unreadable("cart")
        assert await value_of(a, "cart", ORSet) == {"milk"}
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("cheese"))
        assert await value_of(a, "cart", ORSet) == {"milk", "cheese"}
        assert a.replicator.quarantined == 2
        assert len(caplog.records) == 1
        assert a.store.vector == {"b~01": 3, "a~01": 1}


async def test_a_change_that_a_failover_has_put_into_the_next_log_is_ignored_in_silence(caplog):
    async with running() as a:
        overtaken = written("cart", ORSet("b~01").add("milk"), log_id="b~02")
        await a.store.receive([overtaken, written("cart", ORSet("b~02").add("tea"), number=2)])
        assert await value_of(a, "cart", ORSet) == {"tea"}
        assert (a.replicator.quarantined, caplog.records) == (0, [])


async def test_an_entry_that_no_replica_would_write_is_ignored(caplog):
    async with running() as a:
        source = ORSet("b~01")
        foreign = written("cart", source.add("milk"), log_id="c~01")
        garbage = LogEntry("d~01", 1, "operations", checksum_of("d~01", 1, "operations", b"\xc1"), b"\xc1")
        await a.store.receive([foreign, garbage, written("a\0b", ORSet("e~01").add(1))])
        assert await value_of(a, "cart", ORSet) == set()
        assert await a.replicator.keys().run_collect() == []
        assert a.replicator.quarantined == 3
