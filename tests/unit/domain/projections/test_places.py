"""Where projections start, which journal their views belong to, and how several processes share one."""

from dataclasses import dataclass
from pathlib import Path
from shutil import copytree
from types import SimpleNamespace

import anyio
import pytest

from calliope import Journal
from calliope.domain import AtLeastOnce, ForeignViewError, InMemory, JournalOffsets, ParkedEvents, Projection
from calliope.domain.projections.errors import ProjectionParkedError, ProjectionTimeoutError
from calliope.domain.projections.progress import ProjectionState
from calliope.domain.reacting.leader_election import LOST_SECONDS, Note, queued
from calliope.testing import ManualClock
from tests.unit.domain.projections.of_numbers import Counted, Failing, Happened, counted, summing

pytestmark = pytest.mark.anyio


@pytest.fixture
async def journal(anyio_backend):
    async with Journal.open("memory://") as journal:
        yield journal


def mailing(journal, sent, **settings):
    """A projection that calls a function for each number, like the same projection in a second process."""
    projection = Projection("mails", journal, AtLeastOnce(sent, JournalOffsets(journal)), **settings)
    projection.on(Counted)(lambda record, mails: mails.append(record.data.n))
    return projection


@pytest.mark.parametrize(("after", "expected"), [(0, [1, 2, 3, 4]), ("now", [3, 4]), (1, [2, 3, 4])])
async def test_a_new_projection_and_its_rebuild_start_at_the_given_position(journal, after, expected):
    projection, target = summing(journal, after=after)
    stream = journal.event_stream("a", Happened)
    await stream.persist(counted(1, 2))
    async with projection.running():
        reply = await stream.persist(counted(3, 4))
        await projection.wait_for(reply.position)
        seen = list(target.view)
        await projection.rebuild()

    assert seen == target.view == expected


@pytest.mark.parametrize("numbers", [(7,), (7, 8, 9, 10, 11)])
async def test_a_view_of_another_journal_is_rebuilt(numbers, caplog):
    target = InMemory(list)
    for stored in ((1, 2, 3), numbers):
        async with Journal.open("memory://") as journal:
            projection = Projection("numbers", journal, target)
            projection.on(Counted)(lambda record, view: view.append(record.data.n))
            reply = await journal.event_stream("a", Happened).persist(counted(*stored))
            async with projection.running():
                await projection.wait_for(reply.position)

    assert target.view == list(numbers)
    assert "does not belong to this journal, so it is rebuilt" in caplog.text


async def test_a_view_of_another_journal_has_seen_nothing_before_a_run_too(journal):
    former, target = summing(journal)
    await journal.event_stream("a", Happened).persist(counted(1, 2, 3))
    await former.catch_up()
    async with Journal.open("memory://") as other:
        reply = await other.event_stream("a", Happened).persist(counted(7))
        projection = Projection("numbers", other, target)
        projection.on(Counted)(lambda record, view: view.append(record.data.n))
        status = await projection.status()
        with pytest.raises(ProjectionTimeoutError):
            await projection.wait_for(reply.position, timeout=0.05)

    assert (status.position, status.lag) == (0, 1)


@pytest.mark.slow
@pytest.mark.parametrize("lost", [1, 3])
async def test_a_view_that_has_seen_events_that_a_restored_journal_lacks_is_rebuilt(tmp_path: Path, lost):
    target = InMemory(list)

    async def write(path, *numbers):
        async with Journal.open(path, clock=lambda: 1) as journal:
            await journal.event_stream("a", Happened).persist(counted(*numbers))
            projection = Projection("numbers", journal, target)
            projection.on(Counted)(lambda record, view: view.append(record.data.n))
            await projection.catch_up()

    (tmp_path / "disk").mkdir()
    await write(tmp_path / "disk" / "journal.db", 1, 2)
    copytree(tmp_path / "disk", tmp_path / "backup")
    await write(tmp_path / "disk" / "journal.db", *range(10, 10 + lost))
    await write(tmp_path / "backup" / "journal.db", 20, 21)

    assert target.view == [1, 2, 20, 21]


async def test_a_target_that_cannot_be_rebuilt_gets_an_error_with_an_instruction(journal):
    class Kept:
        async def load_offset(self, name):
            return 9

        async def save_offset(self, name, position):
            pytest.fail("changed")

    projection = Projection("mails", journal, AtLeastOnce([], Kept()))
    projection.on(Counted)(print)
    with pytest.raises(ForeignViewError, match="up to position 9, but not of this journal, which ends at 0"):
        await projection.run()


class Elsewhere:
    """Stores offsets and lineages outside the journal."""

    def __init__(self):
        self.offsets, self.lineages = {}, {}

    async def load_offset(self, name):
        return self.offsets.get(name, 0)

    async def save_offset(self, name, position):
        self.offsets[name] = position

    async def load_lineage(self, name):
        return self.lineages.get(name)

    async def save_lineage(self, name, lineage):
        assert len(lineage) <= 200
        self.lineages[name] = lineage


@pytest.fixture(params=["a store of the program", "another journal"])
async def offsets_elsewhere(anyio_backend, request):
    if request.param == "a store of the program":
        yield Elsewhere()
        return
    async with Journal.open("memory://") as other:
        yield JournalOffsets(other)


async def send_mails(journal, offsets, *numbers):
    sent = []
    if numbers:
        await journal.event_stream("a", Happened).persist(counted(*numbers))
    projection = Projection("mails", journal, AtLeastOnce(sent, offsets))
    projection.on(Counted)(lambda record, mails: mails.append(record.data.n))
    await projection.catch_up()
    return sent


@pytest.mark.parametrize("has_lineage", [False, True])
async def test_an_offset_store_of_the_user_causes_no_warning(journal, has_lineage, caplog):
    store = Elsewhere()
    offsets = store if has_lineage else SimpleNamespace(load_offset=store.load_offset, save_offset=store.save_offset)
    assert [await send_mails(journal, offsets, n) for n in (1, 2, 3)] == [[1], [2], [3]]
    assert not caplog.text


async def test_offsets_elsewhere_are_refused_for_another_journal_even_if_it_is_longer(offsets_elsewhere, journal):
    assert await send_mails(journal, offsets_elsewhere, 1, 2) == [1, 2]
    assert await send_mails(journal, offsets_elsewhere, 3) == [3]
    async with Journal.open("memory://") as other:
        with pytest.raises(ForeignViewError):
            await send_mails(other, offsets_elsewhere, 4, 5, 6, 7, 8)
        await offsets_elsewhere.save_offset("mails", 3)
        assert await send_mails(journal, offsets_elsewhere, 9) == [9]


@pytest.mark.slow
async def test_offsets_elsewhere_are_refused_after_a_restore_even_if_the_journal_has_grown(
    offsets_elsewhere, tmp_path: Path
):
    (tmp_path / "disk").mkdir()
    async with Journal.open(tmp_path / "disk" / "journal.db") as journal:
        await send_mails(journal, offsets_elsewhere, 1)
    copytree(tmp_path / "disk", tmp_path / "backup")
    async with Journal.open(tmp_path / "disk" / "journal.db") as journal:
        await send_mails(journal, offsets_elsewhere, 2)
    async with Journal.open(tmp_path / "backup" / "journal.db") as journal:
        with pytest.raises(ForeignViewError):
            await send_mails(journal, offsets_elsewhere, 3, 4)


async def test_offsets_without_a_lineage_are_accepted_and_then_belong_to_the_journal(journal):
    offsets = Elsewhere()
    offsets.offsets["mails"] = 1
    assert await send_mails(journal, offsets, 1, 2) == [2]
    offsets.lineages.clear()
    assert await send_mails(journal, offsets) == []
    async with Journal.open("memory://") as other:
        with pytest.raises(ForeignViewError):
            await send_mails(other, offsets, 3, 4, 5)


@pytest.mark.slow
async def test_an_event_that_parked_a_projection_is_skipped_or_retried_from_another_process(journal):
    target = InMemory(list)
    handler = Failing(2)
    broken = Projection("numbers", journal, target, attempts=1)
    broken.on(Counted)(handler)
    await journal.event_stream("a", Happened).persist(counted(1, 2, 3))
    with pytest.raises(ProjectionParkedError) as caught:
        await broken.catch_up()
    elsewhere, _ = summing(journal)
    async with broken.running():
        await anyio.wait_all_tasks_blocked()
        [parked] = await ParkedEvents(journal).all()
        handler.times = 0
        await elsewhere.retry(2)
        await anyio.wait_all_tasks_blocked()
        await broken.wait_for(3, timeout=60)

    assert isinstance(caught.value.__cause__, RuntimeError)
    assert (parked.follower, parked.position) == ("projection:numbers", 2)
    assert target.view == [1, 2, 3]
    assert await ParkedEvents(journal).all() == []


async def test_after_catching_up_failed_the_event_can_be_skipped(journal):
    target = InMemory(list)
    projection = Projection("numbers", journal, target, attempts=1)
    projection.on(Counted)(Failing(2))
    await journal.event_stream("a", Happened).persist(counted(1, 2, 3))
    with pytest.raises(ProjectionParkedError):
        await projection.catch_up()
    status = await projection.status()
    await projection.skip(2)
    await projection.catch_up()

    assert (status.state, status.parked.position) == (ProjectionState.PARKED, 2)
    assert target.view == [1, 3]


async def test_a_projection_that_another_process_runs_can_be_waited_for(journal):
    target = AtLeastOnce([], JournalOffsets(journal))
    runs, waits = (Projection("numbers", journal, target) for _ in range(2))
    for projection in (runs, waits):
        projection.on(Counted)(lambda record, view: view.append(record.data.n))
    async with runs.running():
        reply = await journal.event_stream("a", Happened).persist(counted(1, 2))
        await waits.wait_for(reply.position, timeout=60)

        assert target.view == [1, 2]
        assert (await waits.status()).lag == 0


@pytest.mark.slow
async def test_two_programs_run_an_at_least_once_projection_one_at_a_time_and_the_other_takes_over(journal):
    sent, clock = [], ManualClock()
    stream = journal.event_stream("a", Happened)
    one = mailing(journal, sent, clock=clock)
    async with one.running():
        await anyio.wait_all_tasks_blocked()
        async with mailing(journal, sent, clock=clock).running():
            await stream.persist(counted(1, 2))
            await clock.advance(60)
            first = list(sent)
            await one.stop()
            await stream.persist(counted(3))
            await clock.advance(1)

    assert first == [1, 2]
    assert sent == [1, 2, 3]


async def test_a_second_program_starts_although_the_first_runs_the_projection_that_begins_now(journal):
    sent = []
    stream = journal.event_stream("a", Happened)
    await stream.persist(counted(1))
    with anyio.fail_after(120):
        async with mailing(journal, sent, after="now").running(), mailing(journal, sent, after="now").running() as last:
            await last.wait_for((await stream.persist(counted(2))).position)

    assert sent == [2]


async def test_a_program_starts_although_the_rebuild_of_a_foreign_view_that_begins_now_is_parked(journal):
    former, target = summing(journal)
    await journal.event_stream("a", Happened).persist(counted(1))
    await former.catch_up()
    async with Journal.open("memory://") as other:
        await summing(other, after="now")[0].catch_up()
        reply = await other.event_stream("a", Happened).persist(counted(0))
        projection = Projection("numbers", other, target, after="now", attempts=1)
        projection.on(Counted)(lambda record, view: view.append(1 / record.data.n))
        with anyio.fail_after(120):
            async with projection.running():
                with pytest.raises(ProjectionParkedError):
                    await projection.wait_for(reply.position)


@dataclass(frozen=True)
class Shelf:
    row: int


@dataclass
class Stocked:
    counts: dict[Shelf, int]


async def test_a_projection_passes_an_event_that_has_objects_as_keys(journal):
    await journal.event_stream("a", Happened).persist(counted(1))
    await journal.event_stream("shelves", Stocked).persist(Stocked({Shelf(1): 2}))
    projection, target = summing(journal)
    await projection.catch_up()

    assert target.view == [1]


async def test_a_turn_of_a_process_that_gives_no_signs_of_life_is_taken_over(journal):
    clock = ManualClock()
    await journal.snapshots.save_snapshot("calliope:turn:mails:dead", Note(1, 7, ""), sequence_number=1)
    taken = []

    async def take():
        async with queued(journal, "mails", clock) as turn:
            taken.append(await turn.come())

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(take)
        await clock.advance(LOST_SECONDS)
        before = list(taken)
        await clock.advance(1)

    assert (before, taken) == ([], [True])


async def test_a_kill_repeats_at_most_the_event_that_was_being_handled(journal):
    sent = []
    projection = Projection("mails", journal, AtLeastOnce(sent, JournalOffsets(journal)))

    @projection.on(Counted)
    async def mail(record, mails):
        mails.append((record.data.n, await JournalOffsets(journal).load_offset("mails")))

    await journal.event_stream("a", Happened).persist(counted(1, 2, 3))
    await projection.catch_up()

    assert sent == [(1, 0), (2, 1), (3, 2)]


@pytest.mark.slow
async def test_a_projection_waits_while_a_service_is_unavailable(journal, caplog):
    clock, target = ManualClock(), InMemory(list)
    away = [ConnectionRefusedError("away")] * 300
    projection = Projection("numbers", journal, target, attempts=2, clock=clock)

    @projection.on(Counted)
    def count(record, numbers):
        if away:
            raise away.pop()
        numbers.append(record.data.n)

    await journal.event_stream("a", Happened).persist(counted(1, 2))
    async with projection.running():
        await clock.advance(10)
        status = await projection.status()
        await clock.advance(3600)
        await projection.wait_for(2, timeout=60)

    assert status.state is ProjectionState.WAITING
    assert target.view == [1, 2]
    assert [record.message for record in caplog.records] == [
        "projection 'numbers' waits because of an outage: ConnectionRefusedError: away",
        "projection 'numbers' continues after 300 attempts",
    ]


class AwayOffsets:
    """An offset store whose first saves fail."""

    def __init__(self, failures):
        self.failures = failures
        self.position = 0

    async def load_offset(self, name):
        return self.position if name == "mails" else 0

    async def save_offset(self, name, position):
        if self.failures:
            self.failures -= 1
            raise ConnectionError("the database is away")
        self.position = position


class HurriedClock(ManualClock):
    async def sleep(self, seconds):
        await anyio.lowlevel.checkpoint()


@pytest.mark.parametrize("batch", [1, 10])
async def test_no_mail_is_sent_again_while_its_offset_cannot_be_saved(journal, batch):
    sent, offsets = [], AwayOffsets(failures=20)
    projection = Projection("mails", journal, AtLeastOnce(sent, offsets), batch=batch, clock=HurriedClock())
    projection.on(Counted)(lambda record, mails: mails.append(record.data.n))
    await journal.event_stream("a", Happened).persist(counted(1, 2))
    await projection.catch_up()

    assert (sent, offsets.position) == ([1, 2], 2)
