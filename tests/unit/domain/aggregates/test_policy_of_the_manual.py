"""Users copy the manual's conflict policy `if_free`, so it must drop nothing but a second reservation of a seat."""

import sys
from dataclasses import replace
from types import ModuleType

import pytest

from calliope.domain import Repository
from tests.helpers.manual import programs_in
from tests.unit.calliope.replicas import exchange, opened_journals

pytestmark = pytest.mark.anyio


@pytest.fixture
def manual(monkeypatch):
    """The manual's program as a module."""
    [program] = programs_in("docs/replicas/replicated-aggregates.md")
    monkeypatch.setitem(sys.modules, "halls", module := ModuleType("halls"))
    exec(program.replace("asyncio.run(main())", ""), vars(module))
    return module


@pytest.mark.parametrize(
    ("in_lisbon", "expected"),
    [
        pytest.param([("Cancelled", 1, "Cleo")], {7: "Ada"}, id="a cancellation counts"),
        pytest.param([("Reserved", 7, "Grace")], {1: "Cleo", 7: "Ada"}, id="a second reservation does not"),
        pytest.param([("Cancelled", 7, "Grace")], {1: "Cleo", 7: "Ada"}, id="the loser cannot free the seat"),
        pytest.param([("Cancelled", 1, "Cleo"), ("Reserved", 1, "Ben")], {1: "Ben", 7: "Ada"}, id="a handover counts"),
        pytest.param([("Cancelled", 1, "Cleo"), ("Reserved", 7, "Cleo")], {1: "Cleo", 7: "Ada"}, id="no half move"),
    ],
)
async def test_a_change_that_is_concurrent_to_a_reservation(manual, tmp_path, in_lisbon, expected):
    decider = replace(manual.HALL, decide=lambda events, _hall: events)  # a command is the list of its events
    async with opened_journals("memory", tmp_path, "ab") as journals:
        berlin, lisbon = (
            Repository(journal, decider, manual.Event, replica_id=name, conflict_policy=manual.if_free)
            for journal, name in zip(journals, ("berlin", "lisbon"), strict=True)
        )
        await berlin.execute("hall", [manual.Reserved(1, "Cleo")])
        await exchange(*journals)

        await berlin.execute("hall", [manual.Reserved(7, "Ada")])
        await lisbon.execute("hall", [getattr(manual, kind)(seat, guest) for kind, seat, guest in in_lisbon])
        await exchange(*journals)

        assert [(await halls.load("hall")).state for halls in (berlin, lisbon)] == [expected, expected]
