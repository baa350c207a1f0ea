"""What "Concurrent edits in an application" says of stages that read ahead, and its program with two handles."""

import asyncio
import re
from dataclasses import dataclass

import pytest

from calliope import Journal
from tests.helpers.manual import module_of, program_with, replaced

PROGRAM = program_with("writer.observe(", "docs/replicas/concurrent-edits.md")


def test_a_write_reports_the_edit_that_waits_in_the_buffer_of_another_handle(capsys):
    asyncio.run(module_of(PROGRAM).main())
    printed = [line.partition(": ")[2] for line in capsys.readouterr().out.splitlines()]
    assert printed == re.findall(r"print\(.*  # (.*)", PROGRAM) == ["tea", "['black tea']"]


def test_a_write_misses_the_edit_that_waits_in_the_buffer_of_its_own_handle(capsys):
    asyncio.run(module_of(replaced(PROGRAM, "in reader.", "in writer.")).main())
    assert capsys.readouterr().out.splitlines() == ["shown: tea", "missed: []"]


@dataclass
class Edited:
    number: int


@pytest.mark.anyio
async def test_a_loop_directly_on_a_query_has_got_all_that_its_handle_has_observed():
    async with Journal.open("memory://") as journal:
        berlin, lisbon = (
            journal.replicated_event_stream("p", Edited, replica_id=each, follows="observed") for each in "bl"
        )
        await berlin.persist([Edited(number) for number in range(40)])
        assert [lisbon.observed["b"] async for _ in lisbon.query()] == list(range(1, 41))
