"""A class of records may inherit its field `id` from a generic base."""

from dataclasses import dataclass
from uuid import UUID

import pytest

from replication import Node
from replication.records import Records

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass(kw_only=True)
class Entity[Id]:
    id: Id | None = None


@dataclass
class Product(Entity[UUID]):
    name: str


@dataclass
class Numbered(Entity[int]):
    name: str


async def test_the_argument_of_the_base_is_the_type_of_the_id(tmp_path):
    async with Node.open("memory://", replica_id="a") as node, Records.open(node, tmp_path / "index") as records:
        products = await records.collection("products", Product)
        tea = await products.insert(Product("tea"))
        assert await products.get(tea) == Product("tea", id=UUID(tea))
        with pytest.raises(TypeError, match=r"Numbered\.id holds the id of the record.* not int \| None"):
            await records.collection("numbered", Numbered)
