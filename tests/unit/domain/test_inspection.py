"""What tools show of a journal: the newest events, causes and effects, followers, jobs and processes."""

from datetime import timedelta

import anyio
import pytest

from calliope import Journal
from calliope.context import caused_by
from calliope.domain import (
    AtLeastOnce,
    CancelDeadline,
    Complete,
    Every,
    JournalOffsets,
    Process,
    ProcessManager,
    Projection,
    Scheduler,
    Send,
    SetDeadline,
)
from calliope.inspection import newest
from calliope.inspection import related as relations
from calliope.inspection.followers import followers_of
from calliope.inspection.jobs import jobs_of, run_now
from calliope.inspection.newest import newest_records
from calliope.inspection.processes import waiting_processes
from calliope.inspection.related import record_at, related_records
from calliope.stores.memory import store as memory
from calliope.streams.selecting import selection_of
from tests.unit.calliope.sqlite.damaged_journals import execute
from tests.unit.domain.inspected import MORNING, Ordered, Overdue, Paid, Remind, persist

pytestmark = pytest.mark.anyio


async def positions(journal, tags=(), types=(), prefix="", **asked):
    found = await newest_records(journal, selection_of(tags, types, prefix), **asked)
    return [record.position for record in found.records], found.searched


async def processes_rest(manager):
    """Wait until one process has completed and the other one only waits for its deadline."""
    while True:
        one, other = await manager.status("1"), await manager.status("2")
        if other.completed and one.deadlines and not one.undelivered and not other.undelivered:
            return
        await anyio.sleep(0.001)


async def test_the_newest_events_come_first_and_a_search_can_be_continued():
    async with Journal.open("memory://") as journal:
        for number in range(1, 8):
            await persist(journal, f"order-{number % 2}", Ordered(str(number)), tags=["odd"] if number % 2 else [])
        assert await positions(journal, limit=3) == ([7, 6, 5], 4)
        assert await positions(journal, limit=3, before=5) == ([4, 3, 2], 1)
        assert await positions(journal, limit=3, before=2) == ([1], 0)
        assert await positions(journal, limit=9, tags=["odd"]) == ([7, 5, 3, 1], 0)
        assert await positions(journal, limit=9, prefix="order-0") == ([6, 4, 2], 0)
        assert await positions(journal, limit=9, types=["Paid"]) == ([], 0)


async def test_the_newest_events_of_a_stream_are_found_by_its_id():
    async with Journal.open("memory://") as journal:
        for number in range(7):
            await persist(journal, f"order-{number % 2}", Ordered(str(number)))
        shown = journal.replicated_event_stream("chat", Ordered, replica_id="berlin", follows="observed")
        await shown.persist(Ordered("8"))

        async def numbers(stream_id, **asked):
            found = await newest.newest_of_stream(journal, stream_id, **asked)
            return [(record.sequence_number, record.data.data["order"]) for record in found]

        assert await numbers("order-0", limit=3) == [(4, "6"), (3, "4"), (2, "2")]
        assert await numbers("order-0", limit=3, before=2) == [(1, "0")]
        assert await numbers("chat", limit=3) == [(1, "8")]
        assert await numbers("missing", limit=3) == []
        await journal.store.remove_events("order-0", through=2)
        assert await numbers("order-0", limit=3, before=99) == [(4, "6"), (3, "4")]


async def test_a_search_pauses_when_its_time_is_up_and_says_how_far_it_came(monkeypatch):
    monkeypatch.setattr(memory, "SCAN_POSITIONS_MAX", 2)
    async with Journal.open("memory://") as journal:
        await persist(journal, "order-1", Paid("1"))
        for number in range(20):
            await persist(journal, "order-1", Ordered(str(number)))
        assert await positions(journal, limit=5, types=["Paid"], seconds=-1) == ([], 19)
        assert await positions(journal, limit=5, types=["Paid"], before=20, seconds=3600) == ([1], 0)


@pytest.mark.parametrize("event_id", [None, "chosen-by-the-caller"])
async def test_an_event_leads_to_its_cause_and_its_effects(event_id):
    async with Journal.open("memory://") as journal:
        cause = await persist(journal, "order-1", Ordered("1"), event_id=event_id)
        with caused_by(cause):
            effect = await persist(journal, "order-2", Paid("1"))
        await persist(journal, "order-3", Ordered("3"))
        related = await related_records(journal, await record_at(journal, effect.position))
        assert (related.cause.position, related.effects) == (cause.position, [])
        related = await related_records(journal, await record_at(journal, cause.position))
        assert (related.cause, [each.position for each in related.effects]) == (None, [effect.position])
        assert await record_at(journal, 99) is None


async def test_causes_and_effects_are_searched_among_near_events_however_far_apart_their_positions_are(monkeypatch):
    monkeypatch.setattr(relations, "NEAR_EVENTS", 2)
    async with Journal.open("memory://") as journal:
        cause = await persist(journal, "order-1", Ordered("1"), event_id="chosen-by-the-caller")
        await persist(journal, "gap", [Ordered("2")] * 5)  # on NATS, two commits are 4,096 positions apart
        with caused_by(cause):
            near, _, far = [await persist(journal, "order-3", Paid(number)) for number in "345"]
        await journal.store.delete_stream("gap")
        assert (await related_records(journal, near)).cause.position == cause.position
        assert (await related_records(journal, far)).cause is None
        assert len((await related_records(journal, cause)).effects) == 2


async def test_a_damaged_record_does_not_hide_the_causes_and_effects_of_other_events(tmp_path, caplog):
    async with Journal.open(tmp_path / "orders.db") as journal:
        cause = await persist(journal, "order-1", Ordered("1"), event_id="chosen-by-the-caller")
        with caused_by(cause):
            for number in "234":
                await persist(journal, f"order-{number}", Paid(number))
    execute(tmp_path / "orders.db", "UPDATE event SET payload = x'80' WHERE position = 3")
    async with Journal.open(tmp_path / "orders.db") as journal:
        assert [each.position for each in (await related_records(journal, await record_at(journal, 1))).effects] == [
            2,
            4,
        ]
        assert (await related_records(journal, await record_at(journal, 4))).cause.position == 1
    assert ["position 3" in message for message in caplog.messages if "skipped a damaged record" in message] == [
        True
    ] * 2


@pytest.mark.slow
async def test_followers_jobs_and_processes_are_found_without_their_programs():
    def react(state, event):
        if isinstance(event, Ordered):
            days = timedelta(days=14)
            return [Send(Remind(event.order), to="mail"), SetDeadline("payment", Overdue(event.order), after=days)]
        return [CancelDeadline("payment"), Complete()]

    async def deliver(to, command, /, *, command_id):
        pass

    async def work(run):
        pass

    async with Journal.open("memory://") as journal:
        sales = Projection("sales: by day", journal, AtLeastOnce({}, JournalOffsets(journal)), attempts=1)
        sales.on(Ordered)(lambda record, view: view["missing"])
        process = Process(None, lambda record: record.data.order, react, lambda state, event: state)
        events = Ordered | Paid | Overdue
        manager = ProcessManager(
            journal, "pay:ments", process, events=events, commands=Remind, deliver=deliver, snapshot_every=0
        )
        scheduler = Scheduler(journal, "office", {"report": work})
        await scheduler.schedule("hourly", "report", Every(timedelta(hours=1)), data={"to": "ada"})
        async with manager.running():
            await persist(journal, "order-1", Ordered("1"))
            last = await persist(journal, "order-2", Ordered("2"))
            await persist(journal, "order-2", Paid("2"))
            await processes_rest(manager)
        with pytest.raises(Exception, match="missing"):
            await sales.catch_up()
        assert last.position > 0

        found = {(each.kind, each.name): each for each in await followers_of(journal)}
        assert {("projection", "sales: by day"), ("process", "pay:ments")} <= found.keys()
        (parked,) = found["projection", "sales: by day"].parked
        assert parked.event_type == "Ordered"
        assert 'view["missing"]' in parked.traceback
        assert found["process", "pay:ments"].position >= last.position

        (waiting,) = await waiting_processes(journal)
        assert (waiting.kind, waiting.process_id, list(waiting.deadlines), waiting.commands) == (
            "pay:ments", "1", ["payment"], 0,
        )  # fmt: skip

        (known,) = await jobs_of(journal)
        assert (known.scheduler, known.job.job_id, known.job.data) == ("office", "hourly", {"to": "ada"})
        single = await run_now(journal, "office", "hourly", MORNING)
        jobs = {each.job.job_id: each.job for each in await jobs_of(journal)}
        assert (jobs[single].next_run, jobs[single].data) == (MORNING, {"to": "ada"})
        assert jobs["hourly"] == known.job
        with pytest.raises(LookupError, match="no job 'weekly'"):
            await run_now(journal, "office", "weekly", MORNING)
