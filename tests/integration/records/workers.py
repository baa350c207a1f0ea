"""Workers that share one node, with the same classes of records or with different ones."""

import tempfile
from collections.abc import Iterator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Annotated, Literal

import pytest

from replication.asgi import SharedNode
from replication.records import StoredAs
from tests.helpers import nats
from tests.unit.replication.records.devices import Inspection, Part

MILL = Inspection("Mühle", tags={"a"}, parts=[Part("valve", [1])], main=Part("pump", [2]), notes="loose")


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as folder:  # shorter than tmp_path, as the path of a socket must be
        monkeypatch.setattr(tempfile, "tempdir", folder)
        yield [SharedNode(tmp_path / "shop.db", replica_id="web", index=tmp_path / "index") for _ in range(2)]


async def declared(shared):
    return await shared.records.collection("things", Inspection, search=["site"])


@pytest.fixture
async def things(nodes):
    async with nodes[0].running(), nodes[1].running():
        both = [await declared(each) for each in nodes]
        await both[1].insert(MILL, id="mill")
        yield both


@dataclass
class New:
    town: Annotated[str, StoredAs("city")]
    kind: Literal["shop", "web"] = "shop"
    note: str = "none"


async def check_new_worker(records):
    """An old worker runs the node, and has stored Graz and the fax in Lyon."""
    new = await records.collection("customers", New, search=["town", "note"])
    graz, porto = {"graz": New("Graz")}, {"porto": New("Porto", "web", "blocked")}
    await new.insert_many(porto)
    assert await new.find() == graz | porto
    assert await new.find("note = 'none'") == await new.find(t"town = {'Graz'}") == graz
    assert await new.find(order_by="town", offset=1, limit=1) == await new.search("block") == porto
    assert [*await new.unreadable()] == ["lyon"]
    assert await records.sql("SELECT max(town), sum(unsynced('customers', id)) FROM customers") == [("Porto", 2)]
    with pytest.raises(ValueError, match="no such column: city"):
        await new.find("city = 'Graz'")
    async with aclosing(aiter(new.watch_search("paid"))) as paid:
        assert await anext(paid) == {}
        expected = {}
        for name in ("graz", "porto"):  # the old class sees no change in the one, and cannot read the other
            async with new.edit(name) as expected[name]:
                expected[name].note = "paid"
            assert await anext(paid) == expected
        await new.delete(expected)
        assert await anext(paid) == {}


@pytest.fixture(scope="module")
def nats_url() -> Iterator[str]:
    with nats.server() as url:
        yield url
