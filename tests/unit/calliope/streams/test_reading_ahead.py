"""A handle observes only the events that the program has got, and refuses to write if it cannot know which."""

import asyncio
import re
from dataclasses import dataclass
from itertools import count

import pytest

from calliope import Flow, Journal, Sink, Source
from calliope.flow.clock import settle
from tests.helpers.manual import module_of, program_with, replaced

PROGRAM = program_with("writer.observe(", "docs/replicas/concurrent-edits.md")


def test_a_write_reports_the_edit_that_waits_in_the_buffer_of_another_handle(capsys):
    asyncio.run(module_of(PROGRAM).main())
    printed = [line.partition(": ")[2] for line in capsys.readouterr().out.splitlines()]
    assert printed == re.findall(r"print\(.*  # (.*)", PROGRAM) == ["tea", "['black tea']"]


def test_a_write_is_refused_while_an_edit_waits_in_the_buffer_of_its_own_handle():
    with pytest.raises(ValueError, match=r"nothing was written.*second handle.*observe"):
        asyncio.run(module_of(replaced(PROGRAM, "in reader.", "in writer.")).main())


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


async def same(element):
    return element


async def is_early(event):
    return event.number < 3


def fail_at_3(event):
    if event.number == 3:
        raise KeyError(3)


EXACT = {
    "map": lambda source: source.map(lambda each: each),
    "filter": lambda source: source.filter(bool),
    "scan": lambda source: source.scan(None, lambda _, each: each).drop(1),
    "on_each": lambda source: source.on_each(same),
    "flat_map": lambda source: source.flat_map(lambda each: [each]),
    "inner stream": lambda source: Source.of(1).flat_map(lambda _: source),
    "take_while": lambda source: source.take_while(bool),
    "throttle": lambda source: source.throttle(100),
    "timeout": lambda source: source.timeout(50),
    "retry": lambda source: source.retry(),
}

HOLDING = {
    "buffer": lambda source: source.buffer(16),
    "map_async": lambda source: source.map_async(same, 16),
    "batch": lambda source: source.batch(2),
    "batch_within": lambda source: source.batch_within(2, 50),
    "merge": lambda source: Source.empty().merge(source),
    "zip": lambda source: source.zip(Source.defer(count)),
    "flat_map_merge": lambda source: Source.of(1).flat_map_merge(lambda _: source, 2),
    "broadcast": lambda source: source.broadcast(Flow(), Flow().take(1)),
}

LOSING = {
    "group_by": lambda source: source.group_by(bool).flat_map_merge(lambda group: group.elements.take(1), 2),
    "debounce": lambda source: source.debounce(50),
    "dropping buffer": lambda source: source.buffer(1, "drop_newest"),
    "short zip": lambda source: source.zip(Source.of(1)),
    "short broadcast": lambda source: source.broadcast(Flow().take(1)),
    "first batch": lambda source: source.batch(2).take(1).buffer(4),
}


async def editor_after_ten_edits(journal, follows="observed"):
    berlin = journal.replicated_event_stream("p", Edited, replica_id="berlin", follows="observed")
    await berlin.persist([Edited(number) for number in range(10)])
    return journal.replicated_event_stream("p", Edited, replica_id="lisbon", follows=follows)


async def missed_by(editor):
    return [record.data.number for record in (await editor.persist(Edited(-1))).concurrent_updates]


@pytest.mark.anyio
@pytest.mark.parametrize("stage", EXACT)
async def test_other_stages_do_not_run_ahead_of_the_program(memory_journal, stage):
    editor, seen = await editor_after_ten_edits(memory_journal), []

    async def show(_):
        await settle()
        seen.append(editor.observed["berlin"])

    await EXACT[stage](editor.query()).run_for_each(show)
    assert seen == list(range(1, 11))


@pytest.mark.anyio
@pytest.mark.parametrize("stage", HOLDING)
async def test_a_handle_refuses_to_write_until_a_stage_has_passed_on_all_that_it_holds(memory_journal, stage):
    editor = await editor_after_ten_edits(memory_journal)

    async def save(_):
        await settle()
        with pytest.raises(ValueError, match="cannot know"):
            await editor.persist(Edited(-1))

    await HOLDING[stage](HOLDING[stage](editor.query())).run_for_each(save)
    assert await missed_by(editor) == []


@pytest.mark.anyio
@pytest.mark.parametrize("stage", LOSING)
async def test_events_that_a_stage_may_have_dropped_count_only_when_they_are_read_again(memory_journal, stage):
    editor = await editor_after_ten_edits(memory_journal)
    await LOSING[stage](editor.query()).run_collect()
    with pytest.raises(ValueError, match="cannot know"):
        await editor.persist(Edited(-1))
    await editor.query().run_collect()
    assert await missed_by(editor) == []


@pytest.mark.anyio
async def test_events_in_a_queue_are_in_doubt(memory_journal):
    editor = await editor_after_ten_edits(memory_journal)
    await editor.query().run_with(Sink.queue(Source.queue()))
    with pytest.raises(ValueError, match="cannot know"):
        await editor.persist(Edited(-1))


ENDING = {
    "take": (lambda source: source.take(3), 3),
    "take_while": (lambda source: source.take_while(lambda each: each.number < 3), 3),
    "awaited": (lambda source: source.take_while(is_early), 3),
    "second take_while": (lambda source: source.take_while(bool).on_each(same).take_while(is_early), 3),
    "inclusive": (lambda source: source.take_while(is_early, inclusive=True), 4),
    "recover": (lambda source: source.map(fail_at_3).recover(lambda _: []), 4),
    "in another source": (lambda source: source.concat(Source.of(None)).take_while(bool), 10),
}


@pytest.mark.anyio
@pytest.mark.parametrize("is_buffered", [False, True])
@pytest.mark.parametrize("stage", ENDING)
async def test_the_events_after_an_early_end_are_reported(memory_journal, stage, is_buffered):
    editor, (ending, got) = await editor_after_ten_edits(memory_journal), ENDING[stage]
    source = ending(editor.query())
    await (source.buffer(16) if is_buffered else source).run_drain()
    assert await missed_by(editor) == list(range(got, 10))


@pytest.mark.anyio
async def test_a_handle_that_follows_the_journal_writes_and_reports_what_a_stage_holds(memory_journal):
    editor = await editor_after_ten_edits(memory_journal, "journal")
    await editor.query().buffer(16).run_first()
    assert await missed_by(editor) == list(range(10))


@pytest.mark.anyio
async def test_a_loop_behind_map_and_filter_observes_event_by_event_in_long_chunks():
    async with Journal.open("memory://") as journal:
        berlin, lisbon = (
            journal.replicated_event_stream("p", Edited, replica_id=each, follows="observed") for each in "bl"
        )
        await berlin.persist([Edited(number) for number in range(1, 201)])
        async for number in lisbon.query().map(lambda each: each.number).filter(lambda number: number % 2):
            assert lisbon.observed["b"] == number
            if number == 101:
                break
        assert lisbon.observed["b"] == 101
