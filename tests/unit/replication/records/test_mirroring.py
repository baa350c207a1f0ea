"""A table stays equal to its collection, and a program learns of the rows that it refuses."""

from dataclasses import dataclass
from typing import Literal

import anyio
import pytest

from calliope import JournalClosedError
from replication.records import RowsRefusedError
from replication.records.local import table_copy
from tests.unit.replication.records.devices import DictTable, Inspection, pair

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

MILLS = dict.fromkeys("abcde", Inspection("Mill"))


async def test_a_start_writes_only_what_differs(device):
    things, table = device.things, DictTable()
    await things.insert_many(MILLS)
    async with things.mirror(table) as mirror:
        await mirror.catch_up()
    with pytest.raises(JournalClosedError):
        await mirror.catch_up()
    await things.delete("a")
    await things.replace("b", Inspection("Dam"), was=MILLS["b"])
    table.rows["c"] = table.rows["stranger"] = None, None
    table.written.clear()
    async with things.mirror(table) as mirror:
        await mirror.catch_up()
    assert (table.records, table.written) == (await things.find(), ["a", "b", "c", "stranger"])


async def test_a_restart_repairs_a_table_that_was_restored_under_a_running_mirror(device):
    things, table = device.things, DictTable()
    await things.insert_many(MILLS)
    async with things.mirror(table) as mirror:
        await mirror.catch_up()
        backup = {**table.rows}
        await things.delete("a")
        await things.replace("b", Inspection("Dam"), was=MILLS["b"])
        await things.insert(Inspection("Weir"), id="f")
        await mirror.catch_up()
        table.rows = backup
    table.written.clear()
    async with things.mirror(table) as mirror:
        await mirror.catch_up()
    assert (table.records, table.written) == (await things.find(), ["a", "b", "f"])


@pytest.mark.parametrize("remedy", ["edit", "delete", "table"])
async def test_a_refused_row_is_named_and_holds_up_no_other(device, remedy):
    things, table = device.things, DictTable(refused=Inspection("Bad"))
    await things.insert_many(MILLS | {"bad": Inspection("Bad")})
    for _ in range(2):
        async with things.mirror(table) as mirror:
            with pytest.raises(RowsRefusedError, match=r"things .* 'bad'") as raised:
                await mirror.catch_up()
            assert (raised.value.reasons, table.records) == ({"bad": "ValueError: too bad"}, MILLS)
    async with things.mirror(table) as mirror:
        with pytest.raises(RowsRefusedError):
            await mirror.catch_up()
        if remedy == "edit":
            await things.replace("bad", Inspection("Good"), was=Inspection("Bad"))
        elif remedy == "delete":
            await things.delete("bad")
        else:
            table.refused = ()
        await table.until_it_has(await things.find())
        await mirror.catch_up()


async def test_an_outage_blames_no_row_and_refused_rows_are_limited(device, monkeypatch):
    monkeypatch.setattr(table_copy, "REFUSED_ROWS_MAX", 2)
    async with device.things.mirror(table := DictTable(refused=MILLS["a"])) as mirror:
        await mirror.catch_up()
        table.is_down = True
        await device.things.insert_many(MILLS)
        with pytest.raises(ConnectionError):
            await mirror.catch_up()
        table.is_down = False
        with pytest.raises(RowsRefusedError, match="refuses 3 of"):
            await mirror.catch_up()
        table.refused = ()
        await mirror.catch_up()
        assert table.records == MILLS


async def test_a_cancelled_wait_interrupts_no_write(device):
    class Slow(DictTable):
        async def write(self, rows):
            if self.refused:
                raise ValueError
            scope.cancel()
            begun.append(rows)
            await anyio.wait_all_tasks_blocked()
            await super().write(rows)

    await device.things.insert(MILLS["a"])
    async with device.things.mirror(table := Slow(refused=MILLS["a"])) as mirror:
        with pytest.raises(RowsRefusedError):
            await mirror.catch_up()
        with anyio.CancelScope() as scope:
            table.refused, begun = (), []
            await mirror.catch_up()
        await mirror.catch_up()
    assert (scope.cancelled_caught, len(begun), len(table.rows)) == (True, 1, 1)


async def test_a_table_needs_two_async_methods(device):
    class Blocking(DictTable):
        def write(self, rows): ...

    for table in ("orders", DictTable, Blocking()):
        with pytest.raises(TypeError, match="async methods stamps and write"):
            await device.things.mirror(table).__aenter__()


@dataclass
class Order:
    status: Literal["open", "paid"]


@dataclass
class NewerOrder:
    status: str


async def test_the_row_of_an_unreadable_record_stays_until_the_record_fits_or_is_deleted(tmp_path):
    table = DictTable()
    async with pair(tmp_path, Order, NewerOrder) as both, both.anna.things.mirror(table) as mirror:

        async def rows_after(**statuses):
            for name, status in statuses.items():
                async with both.ben.things.edit(name) as order:
                    order.status = status
            await both.meet()
            await mirror.catch_up()
            return {name: order.status for name, order in table.records.items()}

        await both.ben.things.insert_many(dict.fromkeys("ab", NewerOrder("open")))
        await rows_after()
        assert await rows_after(a="on hold", b="on hold") == {"a": "open", "b": "open"}
        await both.ben.things.delete("b")
        assert await rows_after(a="paid") == {"a": "paid"}
