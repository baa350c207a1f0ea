"""Classes that refer to each other, as in a tree of expressions, are analysed without following every path."""

import sys
from types import ModuleType

import pytest

from calliope import EventEncodingError, Journal
from calliope.events.shapes import shape_of

pytestmark = pytest.mark.anyio

KINDS = 14
"""With so many kinds of nodes, there are more than 14! paths on which no class appears twice."""


@pytest.fixture
def expressions(monkeypatch):
    """Return a function that defines the classes of a tree; the last kind has one more field."""
    monkeypatch.setattr("calliope.events.shapes.PATHS_MAX", 100)

    def define(last_field: str = "depth: int = 0", name: str = "Node") -> ModuleType:
        module = ModuleType("expressions")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        kinds = [f"{name}{number}" for number in range(KINDS)]
        source = "from msgspec import Struct\n" + "".join(
            f"class {kind}(Struct, tag=True):\n    left: 'Expression'\n    right: 'Expression'\n" for kind in kinds
        )
        source += (
            f"    {last_field}\nExpression = {' | '.join(kinds)} | int\nclass Ruled(Struct):\n    rule: Expression"
        )
        exec(source, vars(module))
        return module

    return define


@pytest.mark.slow
async def test_a_tree_of_expressions_is_stored_as_an_event_and_as_a_snapshot(expressions):
    tree = expressions()
    ruled = tree.Ruled(tree.Node0(1, tree.Node13(tree.Node0(2, 3), 4)))
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("rules", tree.Ruled)
        await stream.persist(ruled)
        await journal.snapshots.save_snapshot("rules", ruled, sequence_number=1)
        assert await stream.query().run_collect() == [ruled]
        assert (await journal.snapshots.load_snapshot("rules", tree.Ruled)).state == ruled
        with pytest.raises(EventEncodingError):
            await stream.persist(tree.Ruled(tree.Node0(1, tree.Node1(2, "not a number"))))


@pytest.mark.slow
def test_the_shape_of_such_a_tree_depends_on_its_fields_only(expressions):
    shape = shape_of(expressions().Ruled)
    assert shape_of(expressions(name="Term").Ruled) == shape
    assert shape_of(expressions("depth: str = ''").Ruled) != shape
