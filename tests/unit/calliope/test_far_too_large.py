"""An input far beyond its limit is refused before all of it is encoded, copied or even looked at.

Most inputs here have no end, or would take hours, so a test that ends has passed. The others count what was used.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from itertools import count
from typing import Annotated, Any

import pydantic
import pytest

from calliope import EventEncodingError, Journal, UntypedEvent, event
from calliope.limits import REQUEST_BYTES_MAX
from calliope.personal import Personal
from crdts import RGA, GCounter, GSet, LWWMap, LWWRegister, MVRegister, ORMap, ORSet, storable
from replication import Node

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAGE = "x" * 700_000


def doubled(kind=list, leaf: Any = "x" * 100):
    """Return 30 small objects that stand for a billion leaves."""
    value = leaf
    for _ in range(30):
        value = kind([value, value])
    return value


@dataclass
class Loose:
    data: Any


@dataclass
class Grid:
    cells: list[list[list[datetime]]]


@dataclass
class Scanned:
    person: str
    page: Annotated[str, Personal("person")]


class Model(pydantic.BaseModel):
    data: Any


@event("crossed", tags=["{a} {b} {c}"])
@dataclass
class Crossed:
    a: list[int]
    b: list[int]
    c: list[int]


@storable
@dataclass(frozen=True)
class Scan:
    page: Any


EVENTS = [
    lambda: UntypedEvent("t", doubled()),
    lambda: Loose(doubled()),
    lambda: Grid([[[datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1)))] * 5_000] * 5_000] * 5_000),
    lambda: Model(data=doubled()),
    lambda: Crossed(*[list(range(5_000))] * 3),
]


@pytest.mark.slow
@pytest.mark.parametrize("make", EVENTS)
async def test_an_event_of_shared_parts_is_refused(make):
    async with Journal.open("memory://") as journal:
        large = make()
        with pytest.raises(EventEncodingError, match="it has more than"):
            await journal.event_stream("s", type(large)).persist(large)


async def test_the_error_for_personal_data_names_the_limit(tmp_path):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        with pytest.raises(EventEncodingError, match="at most 786432 are allowed"):
            await journal.event_stream("s", Scanned).persist(Scanned("ann", PAGE * 5))


async def test_endless_tags_are_refused():
    async with Journal.open("memory://") as journal:
        with pytest.raises(ValueError, match="at most 64 tags"):
            await journal.event_stream("s", Loose).persist(Loose(1), tags=map(str, count()))


@pytest.mark.slow
async def test_persist_all_encodes_no_change_after_the_limit():
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("s", Loose)
        changes = [stream.change(Loose(PAGE))] * (REQUEST_BYTES_MAX // len(PAGE) + 1)
        invalid = stream.change(Loose(object()))
        with pytest.raises(ValueError, match=f"at most {REQUEST_BYTES_MAX} bytes"):
            await journal.persist_all(*changes, invalid)
        with pytest.raises(ValueError, match="at most 100000 events, not 120001"):
            await journal.persist_all(invalid, *[stream.change([Loose(1)] * 60_000)] * 2)


def for_ever(change):
    return lambda value: [change(value, number) for number in count()]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("crdt_type", "change", "limit"),
    [
        (LWWRegister, lambda register: register.assign(doubled()), "786432 bytes"),
        (LWWRegister, lambda register: register.assign(Scan(doubled())), "786432 bytes"),
        (MVRegister, lambda register: register.assign(doubled(tuple)), "786432 bytes"),
        (ORSet, lambda elements: elements.add(doubled(tuple)), "786432 bytes"),
        (GCounter, for_ever(lambda counter, _: counter.increment()), "100000 operations"),
        (GSet, lambda elements: elements.update(count()), "100000 operations"),
        (RGA, lambda items: items.extend(count()), "100000 operations"),
        (LWWMap, for_ever(lambda scans, number: scans.assign(number, Scan(PAGE))), "67108864 bytes"),
        (ORMap, lambda sets: sets.update("a", ORSet, for_ever(ORSet.add)), "786432 bytes"),
    ],
)
async def test_an_update_is_refused_early_and_leaves_nothing(crdt_type, change, limit):
    async with Node.open("memory://", replica_id="a") as node:
        with pytest.raises(ValueError, match=f"has at most {limit}"):
            await node.replicator.update("k", crdt_type, change)
        assert not node.journal.store.vector
        await node.replicator.update("k", GCounter, GCounter.increment)
        assert (await node.replicator.get("k", GCounter)).value == 1


@pytest.mark.slow
def test_a_crdt_without_a_node_takes_more_than_an_operation_of_a_node_but_not_everything():
    register = LWWRegister("a")
    register.assign([PAGE] * 5)
    with pytest.raises(ValueError, match="a value has at most 67108864 bytes"):
        register.assign(doubled(leaf=PAGE))
    assert register.value == [PAGE] * 5
