"""Keys whose time is set again and again, or that are written anew after they have expired."""

import json
from pathlib import Path

import anyio
import pytest

from crdts import LWWMap, Operation, ORSet
from replication.keys import expiring
from replication.keys.expiry_times import register_of
from tests.unit.replication.keys.expiring import START, Cluster, Wall, add, store_with_an_expiring_cart, stored
from tests.unit.replication.keys.replicators import Peers, names, new_store, running, value_of, written

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_times_that_were_replaced_take_no_memory(monkeypatch):
    monkeypatch.setattr(expiring, "REPLACED_MIN", 4)
    async with running() as a:
        wall = Wall(a)
        for key in ("session", "other"):
            await add(a, key)
        await a.replicator.expire("other", 10)
        for seconds in range(100, 140):
            await a.replicator.expire("session", seconds)
        await anyio.wait_all_tasks_blocked()
        assert len(a.replicator._machinery._expiring._due) <= 8
        await wall.advance(138)
        assert await names(a) == ["session"]
        await wall.advance(2)
        assert await names(a) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_renewed", [True, False])
async def test_an_expired_key_that_is_written_right_after_a_start_begins_anew(is_renewed):
    store, listed = await store_with_an_expiring_cart()
    async with running(store) as a:
        wall = Wall(a, START + 60)
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        listed.set()
        await anyio.wait_all_tasks_blocked()
        if is_renewed:
            await a.replicator.expire("cart", 100)
        await wall.advance(60)
        assert await value_of(a, "cart", ORSet) == {"tea"}
        await wall.advance(100)
        assert await names(a) == ([] if is_renewed else ["cart"])


@pytest.mark.parametrize(("seconds", "is_deleted"), [(10, True), (11, False)])
async def test_a_stored_roll_call_confirms_the_times_that_had_passed_before_it(seconds, is_deleted):
    sample = json.loads((Path(__file__).parents[3] / "data" / "stored" / "roll-calls-1.json").read_text())
    stores = [await new_store(log_id) for log_id in ("b~02", "a~01")]
    for store in stores:
        await store.receive([written(sample["key"], Operation.from_bytes(bytes.fromhex(sample["operation"])))])
    async with running(stores[0], agreement=Peers(*stores), cluster=Cluster("ab")) as b:
        wall = Wall(b)
        await add(b, "cart")
        await b.replicator.expire("cart", seconds)
        for pause in (seconds, expiring.RETRY_SECONDS):
            await wall.advance(pause)
        assert await stored(b) == ([] if is_deleted else ["cart"])


async def test_a_key_is_not_deleted_while_a_change_of_the_times_cannot_be_read(caplog):
    async with running() as a:
        wall = Wall(a)
        await add(a, "cart")
        await a.replicator.expire("cart", 10)
        unknown = LWWMap("b~01").assign("cart", None)
        unknown = Operation.from_bytes(unknown.to_bytes().replace(b"assign", b"future"))
        await a.store.receive([written(register_of("cart"), unknown)])
        await wall.advance(11)
        assert await stored(a) == ["cart"]
        assert "'cart' has expired and could not be deleted" in caplog.text
