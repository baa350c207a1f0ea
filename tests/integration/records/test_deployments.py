"""While workers have different classes, each query gives a worker what its own `get` gives."""

import tempfile
from contextlib import aclosing
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Literal

import anyio
import pytest

from calliope import JournalBusyError
from replication.asgi import key_calls, own_index
from tests.integration.records.workers import New, check_new_worker
from tests.integration.records.workers import nodes as nodes
from tests.unit.replication.records.devices import alone

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@dataclass
class Old:
    city: str
    kind: Literal["shop", "fax"] = "shop"


def own_indexes():
    return [*Path(tempfile.gettempdir()).glob("calliope-index-*")]


async def test_a_new_worker_finds_what_its_own_class_reads(nodes):
    async with nodes[0].running(), nodes[1].running():
        old = await nodes[0].records.collection("customers", Old)
        await old.insert_many({"graz": Old("Graz"), "lyon": Old("Lyon", "fax")})
        assert len(await old.find()) == 2
        assert not own_indexes()
        await check_new_worker(nodes[1].records)
    assert not own_indexes()


@pytest.mark.parametrize(("name", "value"), [("CENTS_MAX", 5), ("CURRENCIES", {"EUR"}), ("process_id", 2)])
async def test_the_constants_of_a_validator_belong_to_its_class(nodes, name, value):
    def price_class(module):
        exec("def check(it): assert it.cents <= CENTS_MAX and any(c in CURRENCIES for c in it.to), process_id", module)
        return make_dataclass("Price", [("cents", int), ("to", set[str])], namespace={"__post_init__": module["check"]})

    module = {"CENTS_MAX": 50, "CURRENCIES": {"EUR", "CHF"}, "process_id": 1}
    async with nodes[0].running(), nodes[1].running():
        await nodes[0].records.collection("prices", price_class(module | {name: value}))
        new = await nodes[1].records.collection("prices", price := price_class(module))
        await new.insert(price(20, {"CHF"}), id="tea")
        assert await new.find() == {"tea": price(20, {"CHF"})}
        assert bool(own_indexes()) == (name != "process_id")


async def test_a_watch_goes_on_when_its_worker_takes_over_and_the_copy_is_deleted(nodes, monkeypatch):
    monkeypatch.setattr(key_calls, "ENDING_SECONDS", 0)
    ends, has_ended = anyio.Event(), anyio.Event()

    async def old_worker(task_status):
        async with nodes[0].running():
            task_status.started(await nodes[0].records.collection("customers", Old))
            await ends.wait()
        has_ended.set()

    async with anyio.create_task_group() as tasks:
        await (await tasks.start(old_worker)).insert(Old("Graz"), id="graz")
        async with nodes[1].running():
            new = await nodes[1].records.collection("customers", New)
            async with aclosing(aiter(new.watch())) as results:
                assert await anext(results) == {"graz": New("Graz")}
                assert own_indexes()
                ends.set()
                await has_ended.wait()
                await new.delete("graz")
                assert await anext(results) == {}
                assert not own_indexes()


async def test_a_query_shows_no_part_of_a_transaction(nodes, monkeypatch):
    row, moves = own_index._row, ["Lyon"]

    async def read_and_move(*arguments):
        found = await row(*arguments)
        if moves:
            async with nodes[0].records.transaction() as change:
                (await change.edit(old, "a")).city = (await change.edit(old, "b")).city = moves.pop()
        return found

    monkeypatch.setattr(own_index, "_row", read_and_move)
    monkeypatch.setattr(own_index, "ROUNDS_MAX", 2)
    async with nodes[0].running(), nodes[1].running():
        old = await nodes[0].records.collection("customers", Old)
        new = await nodes[1].records.collection("customers", New)
        await old.insert_many(dict.fromkeys("ab", Old("Graz")))
        assert await new.find() == dict.fromkeys("ab", New("Lyon"))
        moves += "123456789"
        await old.replace("a", Old("Porto"), was=Old("Lyon"))
        with pytest.raises(JournalBusyError, match="declares customers differently"):
            await new.find()


@pytest.mark.parametrize("where", ["node", "worker", "worker with another index"])
async def test_a_page_is_full_although_a_validator_refuses_old_records(nodes, tmp_path, where):
    today = 0

    @dataclass
    class Booking:
        day: int

        def __post_init__(self):
            if self.day < today:
                raise ValueError("this day has passed")

    async def check(bookings):
        nonlocal today
        await bookings.insert_many({str(day): Booking(day) for day in range(10, 40)})
        assert len(await bookings.find()) == 30
        today = 20
        assert [*await bookings.find(limit=2, offset=1, skip_unreadable=True)] == ["21", "22"]
        assert len(await bookings.unreadable()) == 10
        today = 30
        async with aclosing(aiter(bookings.watch(limit=2, skip_unreadable=True))) as pages:
            assert [*await anext(pages)] == ["30", "31"]
            await bookings.delete("31")
            assert [*await anext(pages)] == ["30", "32"]
        today = 39
        assert [*await bookings.find(limit=2, skip_unreadable=True)] == ["39"]

    if where == "node":
        async with alone(tmp_path, Booking) as device:
            return await check(device.things)
    async with nodes[0].running(), nodes[1].running():
        await nodes[0].records.collection("bookings", Booking, indexes=[] if where == "worker" else ["day"])
        return await check(await nodes[1].records.collection("bookings", Booking))
