"""`wait_for` ends even if this process stops leading a projection while the call is under way."""

import anyio
import pytest

from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.domain.projections.errors import ProjectionStoppedError
from calliope.domain.projections.selection import ProjectionSelection
from calliope.domain.reacting import leader_election
from calliope.domain.reacting.leader_election import Note
from calliope.domain.reacting.own_streams import reserved_name
from tests.unit.domain.projections.of_numbers import Counted, Happened, counted

pytestmark = pytest.mark.anyio


def held(journal, hold: anyio.Event) -> Projection:
    projection = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)))

    @projection.on(Counted)
    async def send(record, _):
        await hold.wait()

    return projection


@pytest.mark.slow
async def test_a_stop_ends_a_wait_that_is_reading_the_journal(memory_journal, monkeypatch):
    hold, is_reading, errors = anyio.Event(), anyio.Event(), []
    projection = held(memory_journal, hold)

    async def read_for_long(*_):
        is_reading.set()
        await anyio.sleep_forever()

    async def wait():
        with pytest.raises(ProjectionStoppedError) as raised:
            await projection.wait_for(2)
        errors.append(raised.value.wanted)

    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks, projection.running():
            await anyio.wait_all_tasks_blocked()
            await memory_journal.event_stream("a", Happened).persist(counted(1, 2))
            monkeypatch.setattr(ProjectionSelection, "last_position", read_for_long)
            tasks.start_soon(wait)
            await is_reading.wait()
            hold.set()
            await projection.stop()
    assert errors == [2]


@pytest.mark.slow
async def test_a_wait_follows_the_process_that_has_taken_the_turn(memory_journal, monkeypatch):
    monkeypatch.setattr(leader_election, "LOST_SECONDS", 600.0)
    journal, hold = memory_journal, anyio.Event()
    projection = held(journal, hold)

    with anyio.fail_after(60):
        async with projection.running(), anyio.create_task_group() as tasks:
            await anyio.wait_all_tasks_blocked()
            await journal.event_stream("a", Happened).persist(counted(1, 2, 3))
            tasks.start_soon(projection.wait_for, 3)
            await anyio.wait_all_tasks_blocked()

            # Another process has the turn and has handled the first two events. This one finds that out now.
            other = f"{reserved_name('turn', 'projection mails')}:other"
            await journal.snapshots.save_snapshot(other, Note(1, 7, ""), sequence_number=1)
            await JournalOffsets(journal).save_offset("mails", 2)
            monkeypatch.setattr(leader_election.Turn, "check", _lost)
            hold.set()
            await anyio.wait_all_tasks_blocked()
            assert (await projection.status()).state == "waiting"
            await JournalOffsets(journal).save_offset("mails", 3)


async def _lost(turn):
    raise leader_election.TurnLostError("another process has the turn")
