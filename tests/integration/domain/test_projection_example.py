"""The example at the top of `calliope.domain.projections.projection` runs as it is written there."""

import inspect
import re
import textwrap
from dataclasses import dataclass

import pytest

from calliope import Journal, RecordedEvent, event
from calliope.domain.projections import projection as module
from calliope.domain.projections.projection import Projection
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@event("projection-example-created")
@dataclass(frozen=True)
class ProductCreated:
    name: str


@event("projection-example-renamed")
@dataclass(frozen=True)
class ProductRenamed:
    name: str


def example():
    """Return the example as the source of a function: the indented lines and those between them."""
    block = re.search(r"^    view = .*?(?=^\S)", inspect.getdoc(module), re.DOTALL | re.MULTILINE).group()
    return "async def main(journal):\n" + textwrap.indent(textwrap.dedent(block), "    ")


async def test_the_example_puts_a_product_into_a_table(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    names = {
        "ProductCreated": ProductCreated,
        "ProductRenamed": ProductRenamed,
        "ProductEvent": ProductCreated | ProductRenamed,
        "Projection": Projection,
        "RecordedEvent": RecordedEvent,
        "SqlTransaction": SqlTransaction,
        "SqlView": SqlView,
    }
    exec(example(), names)
    async with Journal.open("memory://") as journal:
        await names["main"](journal)

    assert capsys.readouterr().out == "[('product-1', 'lamp')]\n"


def test_the_example_is_as_short_as_it_claims():
    lines = [line for line in example().splitlines()[1:] if line.strip()]

    assert len(lines) <= 15
