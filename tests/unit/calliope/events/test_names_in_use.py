"""Events of one class are never read as those of another class with the same name, in any process."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import anyio
import attrs
import msgspec
import pydantic
import pytest

import calliope
from calliope import EventDecodingError, Journal, UnknownEventTypeError, UntypedEvent, event
from calliope.domain import InMemory, Projection
from calliope.events.values.parts import required_names

pytestmark = pytest.mark.anyio


class Customer:
    @dataclass
    class Created:
        name: str


class Warehouse:
    @dataclass
    class Created:
        name: str


def created_in(module: str, decorate: Any = lambda event_class: event_class) -> Any:
    """Return a class "Created", as if another module had defined it."""
    return decorate(dataclass(type("Created", (), {"__annotations__": {"name": str}, "__module__": module})))


CUSTOMER_CREATED, WAREHOUSE_CREATED = created_in("shop.customers"), created_in("shop.warehouses")


def msgspec_struct(plain: type) -> type:
    return msgspec.defstruct("Created", [("a", int), ("b", int, 5)])


def pydantic_model(plain: type) -> type:
    return pydantic.create_model("Created", a=(int, ...), b=(int, 5))


async def names(journal: Journal, event_class: Any, **selection: str) -> list[str]:
    records = journal.records(types=event_class, event_type=event_class, **selection)
    return await records.map(lambda record: record.data.name).run_collect()


async def test_classes_in_classes_are_stored_under_both_names_and_work_in_one_journal(tmp_path: Path):
    for created, name in ((Customer.Created, "Ada"), (Warehouse.Created, "North dock")):  # each in a process of its own
        async with Journal.open(tmp_path / "a.db") as journal:
            await journal.event_stream(name, created).persist(created(name))
    async with Journal.open(tmp_path / "a.db") as journal:
        assert await names(journal, Customer.Created) == ["Ada"]
        assert await names(journal, Warehouse.Created) == ["North dock"]
        assert [record.type for record in await journal.records().run_collect()] == [
            "Customer.Created",
            "Warehouse.Created",
        ]


async def test_both_classes_in_classes_fit_one_stream(journal: Journal):
    stream = journal.event_stream("a", Customer.Created | Warehouse.Created)
    events = [Customer.Created("Ada"), Warehouse.Created("North dock")]
    await stream.persist(events)
    assert await stream.query().run_collect() == events


async def test_the_second_class_of_a_name_is_rejected_with_both_places_before_anything_is_written(journal: Journal):
    await journal.event_stream("ada", CUSTOMER_CREATED).persist(CUSTOMER_CREATED("Ada"))
    with pytest.raises(
        ValueError, match=r"shop\.customers\.Created and shop\.warehouses\.Created are both stored as 'Created'"
    ):
        await journal.event_stream("dock", WAREHOUSE_CREATED).persist(WAREHOUSE_CREATED("North dock"))
    assert [summary.stream_id for summary in await journal.streams().run_collect()] == ["ada"]


async def test_a_class_that_is_read_as_another_one_is_rejected_when_it_is_written(journal: Journal):
    await journal.event_stream("ada", UntypedEvent).persist(UntypedEvent("Created", {"name": "Ada"}))
    assert await names(journal, CUSTOMER_CREATED) == ["Ada"]
    with pytest.raises(ValueError, match="both stored as 'Created'"):
        await journal.event_stream("dock", WAREHOUSE_CREATED).persist(WAREHOUSE_CREATED("North dock"))


async def test_a_projection_does_not_take_events_of_another_class(journal: Journal):
    await journal.event_stream("dock", WAREHOUSE_CREATED).persist(WAREHOUSE_CREATED("North dock"))
    view = InMemory[list[str]](list)
    projection = Projection("customers", journal, view, attempts=1)
    projection.on(CUSTOMER_CREATED)(lambda record, names: names.append(record.data.name))
    with pytest.raises(Exception, match=r"could be shop\.warehouses\.Created or shop\.customers\.Created"):
        await projection.catch_up()
    assert view.view == []


async def test_a_renamed_class_reads_its_former_events_in_its_own_streams(journal: Journal):
    await journal.event_stream("dock-1", UntypedEvent).persist(UntypedEvent("Created", {"name": "North dock"}))
    await journal.event_stream("ada", CUSTOMER_CREATED).persist(CUSTOMER_CREATED("Ada"))
    renamed = created_in("shop.warehouses", event("warehouse-created", aliases="Created"))
    await journal.event_stream("dock-2", renamed).persist(renamed("South dock"))
    assert await journal.event_stream("dock-1", renamed).query().run_collect() == [renamed("North dock")]
    assert await names(journal, renamed, prefix="dock-") == ["North dock", "South dock"]
    with pytest.raises(UnknownEventTypeError, match="choose the streams of one of them with prefix"):
        await names(journal, renamed)


async def test_events_that_were_stored_under_the_bare_name_of_a_class_in_a_class_still_read(journal: Journal):
    for name in ("ada", "dock"):
        await journal.event_stream(name, UntypedEvent).persist(UntypedEvent("Created", {"name": name}))
    assert await journal.event_stream("ada", Customer.Created).query().run_collect() == [Customer.Created("ada")]
    assert await names(journal, Customer.Created, prefix="ada") == ["ada"]
    await journal.event_stream("dock", Warehouse.Created).persist(Warehouse.Created("South dock"))
    with pytest.raises(UnknownEventTypeError, match=r"could be .*Warehouse\.Created or .*Customer\.Created"):
        await names(journal, Customer.Created)


async def test_a_reader_may_use_its_own_class_if_both_have_the_same_name_in_the_decorator(journal: Journal):
    written = created_in("shop.customers", event("customer-created"))
    read = created_in("shop.mailing", event("customer-created"))
    await journal.event_stream("ada", written).persist(written("Ada"))
    assert await names(journal, read) == ["Ada"]


async def test_two_classes_with_the_same_name_in_the_decorator_cannot_both_be_written(journal: Journal):
    one, two = created_in("shop.customers", event("created")), created_in("shop.warehouses", event("created"))
    await journal.event_stream("ada", one).persist(one("Ada"))
    with pytest.raises(ValueError, match="both stored as 'created'"):
        await journal.event_stream("dock", two).persist(two("North dock"))
    later = created_in("shop.warehouses", event("created", version=2))  # the same event, as the next release has it
    await journal.event_stream("ada", later).persist(later("Grace"))


async def test_events_that_never_decode_as_one_another_may_have_one_name(journal: Journal):
    @dataclass
    class Created:
        address: str

    await journal.event_stream("ada", CUSTOMER_CREATED).persist(CUSTOMER_CREATED("Ada"))
    await journal.event_stream("dock", Created).persist(Created("1 Harbour Street"))
    with pytest.raises(EventDecodingError, match="of stream 'dock' does not fit its class"):
        await names(journal, CUSTOMER_CREATED)


@pytest.mark.parametrize("decorate", [dataclass, attrs.define, msgspec_struct, pydantic_model])
def test_the_fields_without_a_default_are_required(decorate):
    event_class = decorate(type("Created", (), {"__annotations__": {"a": int, "b": int}, "b": 5}))
    assert required_names(event_class) == {"a"}


PROGRAM = """
import asyncio
from dataclasses import dataclass

from calliope import Journal
from calliope.domain import InMemory, Projection


@dataclass
class Created:
    name: str


async def main():
    import program  # as a module of its own, with views, would do

    async with Journal.open("memory://") as journal:
        await journal.event_stream("a", Created).persist(Created("Ada"))
        await journal.event_stream("b", program.Created).persist(program.Created("Bob"))
        projection = Projection("names", journal, InMemory(list))
        projection.on(program.Created)(lambda record, names: names.append(record.data.name))
        await projection.catch_up()
        print([record.data.name for record in await journal.records().run_collect()])


if __name__ == "__main__":
    asyncio.run(main())
"""


@pytest.mark.slow
async def test_a_program_that_its_own_modules_import_has_each_class_once(tmp_path: Path):
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, str(tmp_path / "program.py")]
    told = await anyio.run_process(command, env={**os.environ, "PYTHONPATH": str(Path(calliope.__file__).parents[1])})
    assert told.stdout == b"['Ada', 'Bob']\n"
