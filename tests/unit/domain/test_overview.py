"""What the overview shows of a journal: workers, the rate of events and lags, at a cost that does not grow with it."""

import json
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    InMemory,
    JournalOffsets,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Scheduler,
    Timers,
)
from calliope.domain.reacting import workers
from calliope.domain.reacting.program import this_program
from calliope.domain.reacting.workers import Worker, announced, living_workers
from calliope.inspection import activity
from calliope.inspection.activity import activity_of
from calliope.inspection.followers import followers_of
from calliope.inspection.lag_search import LagSearch
from calliope.inspection.related import neighbours_of, record_at
from calliope.stores.protocol import Page, StoredSnapshot
from calliope.stores.record import Selection, StoredType
from calliope.stores.run import RecordRun
from tests.unit.domain.inspected import Ordered, Paid, Remind

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "worker-note-1.json"

NAME = "a:b%"


class Time:
    """The clock of a journal, which a test sets."""

    seconds = 1_900_000_000

    def __call__(self):
        return self.seconds * 1_000_000


@pytest.fixture
def time():
    return Time()


@pytest.fixture
async def journal(time):
    async with Journal.open("memory://", clock=time) as journal:
        yield journal


async def persist(journal, stream_id, *events):
    await journal.event_stream(stream_id, Ordered | Paid).persist(list(events))


async def until_shown(journal, expected):
    """Wait until the followers have these kinds, names, numbers of workers, and partitions without a worker."""
    with anyio.fail_after(60):
        while expected != [(f.kind, f.name, len(f.workers), f.unserved) for f in await followers_of(journal)]:  # noqa: ASYNC110
            await anyio.sleep(0.005)


async def note_ids(journal):
    return await journal.store.snapshot_ids(after="calliope:worker:", limit=9)


def projection(journal, target=None, **options):
    made = Projection(NAME, journal, target or AtLeastOnce([], JournalOffsets(journal)), **options)
    made.on(Ordered)(lambda record, view: None)
    return made


async def deliver(to, command, /, *, command_id):
    pass


SENDING = {"events": Ordered, "commands": Remind, "deliver": deliver}
PROCESS = Process(None, lambda record: record.data.order, lambda state, event: [], lambda state, event: state)

FOLLOWERS = {
    "projection": projection,
    "projection in memory": lambda journal: projection(journal, InMemory(list)),
    "projection in partitions": lambda journal: projection(journal, partitions=3),
    "process": lambda journal: ProcessManager(journal, NAME, PROCESS, **SENDING),
    "receptor": lambda journal: Receptor(journal, NAME, lambda record: None, **SENDING),
    "receptor in partitions": lambda journal: Receptor(journal, NAME, lambda record: None, partitions=3, **SENDING),
    "job": lambda journal: Scheduler(journal, NAME, {}),
    "timer": lambda journal: Timers(journal, NAME),
}


@pytest.mark.parametrize("which", FOLLOWERS)
async def test_a_follower_has_a_worker_only_while_it_runs(journal, which):
    async with FOLLOWERS[which](journal).running():
        await until_shown(journal, [(which.split()[0], NAME, 1, 0)])
    assert await note_ids(journal) == []
    assert all(each.unserved == each.partitions for each in await followers_of(journal))


async def test_partitions_without_a_worker_are_counted(journal):
    await projection(journal, partitions=3).catch_up()
    async with announced(journal, "projection", f"{NAME}#2of3"):
        await until_shown(journal, [("projection", NAME, 1, 2)])


@pytest.mark.slow
async def test_a_silent_worker_stops_counting_and_the_next_one_deletes_its_note(journal, time):
    sample = json.loads(SAMPLE.read_text())
    note = StoredSnapshot(sample["id"], 1, StoredType(*sample["type"]), time(), bytes.fromhex(sample["payload"]))
    await journal.store.save_snapshot(note)
    time.seconds += 59
    assert [each async for each in living_workers(journal)] == [("job:office", Worker("web-1", 17, ""))]
    time.seconds += 1
    assert [each async for each in living_workers(journal)] == []
    async with announced(journal, "job", "office"):
        await anyio.wait_all_tasks_blocked()
        assert len(await note_ids(journal)) == 1
    assert await note_ids(journal) == []


async def test_a_worker_whose_process_has_ended_does_not_count(journal):
    ended = Worker("here", 1, f"{this_program()}0")  # the same process id with another start
    await journal.snapshots.save_snapshot("calliope:worker:job%3Aoffice:1", ended, sequence_number=1)
    assert bool([each async for each in living_workers(journal)]) == (not this_program())  # only Linux can tell


async def test_a_worker_renews_its_note(journal, time, monkeypatch):
    monkeypatch.setattr(workers, "RENEW_SECONDS", 0.005)
    async with announced(journal, "job", "office"):
        for _ in range(2):
            await until_shown(journal, [("job", "office", 1, 0)])
            time.seconds += 3_600


@pytest.mark.slow
async def test_a_projection_runs_and_is_inspected_on_a_read_only_journal(tmp_path):
    async with Journal.open(tmp_path / "orders.db") as journal:
        await persist(journal, "order-1", Ordered("1"))
    async with Journal.open(tmp_path / "orders.db", read_only=True) as journal:
        sales = projection(journal, InMemory(list))
        async with sales.running():
            await sales.wait_for(1)
            assert await followers_of(journal) == []
        assert (await activity_of(journal)).types == [("Ordered", 1)]
        assert journal.location == str(tmp_path / "orders.db")


def test_the_location_of_a_journal_has_no_secret(monkeypatch):
    monkeypatch.setattr("calliope.journal.opener", lambda *_, **__: None)  # so that the test needs no driver
    url = "postgresql://ada:secret@db.invalid/shop?schema=orders&password=secret"
    assert Journal.open(url).location == "postgresql://ada@db.invalid/shop?schema=orders"


async def test_events_of_the_last_hour_are_counted_by_minute_and_type(journal, time):
    assert (await activity_of(journal)).newest is None
    for seconds, events in ((0, [Paid("old")]), (3_000, [Paid("1")] * 2), (3_500, [Ordered("1")] * 3)):
        time.seconds += seconds
        await persist(journal, "order-1", *events)
    time.seconds += 90
    found = await activity_of(journal)
    assert (found.seconds, found.is_complete, found.types) == (3_600, True, [("Ordered", 3), ("Paid", 2)])
    assert {minute: count for minute, count in enumerate(found.counts) if count} == {0: 2, 58: 3}


async def test_a_busy_journal_is_counted_over_a_shorter_period(journal, time, monkeypatch):
    monkeypatch.setattr(activity, "EVENTS_MAX", 500)
    monkeypatch.setattr(activity, "READ_SECONDS", 600)
    for _ in range(20):
        await persist(journal, "order-1", *[Paid("1")] * 50)
        time.seconds += 1
    found = await activity_of(journal)
    assert (found.seconds, sum(found.counts), found.is_complete) == (10, 500, False)


async def test_the_search_for_a_lag_pauses_and_never_reads_a_position_twice(journal, monkeypatch):
    await persist(journal, "order-1", Ordered("1"))
    await projection(journal).catch_up()
    await persist(journal, "order-1", *[Paid("1")] * 29)
    read_all, starts = journal.reader.read_all, []

    async def read_ten_positions(selection, *, after, limit):
        page = await read_all(selection, after=after, limit=limit)
        if "Ordered" not in selection.types:
            return page
        starts.append(after)
        return page if page.through <= after + 10 else Page(RecordRun([]), after + 10, page.head)

    monkeypatch.setattr(journal.reader, "read_all", read_ten_positions)
    search = LagSearch(seconds=0)
    found = [(await followers_of(journal, search))[0] for _ in range(4)]
    assert [(each.is_lag_known, each.position) for each in found] == [(False, 1), (False, 1), (True, 30), (True, 30)]
    await persist(journal, "order-2", Ordered("2"))
    for _ in range(2):
        assert (await followers_of(journal, search))[0].waiting_since is not None
    assert starts == [1, 11, 21, 30, 30, 30]


async def test_the_search_for_a_lag_starts_again_when_the_server_has_lost_events(journal):
    search, selection = LagSearch(), Selection(types=frozenset({"Ordered"}))
    async with Journal.open("memory://") as before_the_loss:
        await persist(before_the_loss, "order-1", *[Paid("1")] * 3)
        assert await search.first(before_the_loss, NAME, selection, 0) == (None, True)
    journal.store.tail.go_back(0)
    await persist(journal, "order-2", Ordered("2"), *[Paid("2")] * 3)
    first, _ = await search.first(journal, NAME, selection, 0)
    assert first is not None
    assert first.position == 1


async def test_an_event_has_neighbours_in_the_journal_and_in_its_stream(journal):
    for stream_id in "abbaa":
        await persist(journal, stream_id, Paid("1"))
    found = [await neighbours_of(journal, await record_at(journal, position)) for position in (1, 4, 5)]
    assert found == [(None, 2, None, 4), (3, 5, 1, 5), (4, None, 4, None)]
