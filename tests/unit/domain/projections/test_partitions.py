"""Projections in partitions: processes share the streams, and no event is repeated or left out."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    InMemory,
    ParkedEvents,
    PartitionsError,
    Projection,
    ProjectionParkedError,
    ProjectionState,
)
from calliope.domain.reacting import leader_election, sharing
from calliope.domain.reacting.partitions import Partition
from calliope.errors import EventsRemovedError
from calliope.events.codec import UntypedEvent
from calliope.flow import ManualClock
from calliope.inspection.erasures import give_up_view, unfinished_views
from calliope.inspection.followers import followers_of
from calliope.personal import Personal
from tests.helpers.waiting import until
from tests.unit.domain.projections.of_numbers import Failing
from tests.unit.domain.projections.partitions import STREAMS, count, damage_the_second_of_eight, mails

pytestmark = pytest.mark.anyio


@dataclass(frozen=True)
class Joined:
    person: str
    email: Annotated[str, Personal("person")]


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(leader_election, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(leader_election, "RENEW_SECONDS", 0.05)
    monkeypatch.setattr(sharing, "LOOK_SECONDS", 0.01)


def test_the_partition_of_a_stream_never_changes():
    found = [[Partition("", index, 4).has(f"order-{n}") for index in range(4)].index(True) for n in range(8)]
    assert found == [1, 3, 1, 3, 0, 2, 0, 2]


@pytest.mark.slow
async def test_partitions_work_at_the_same_time_and_keep_the_order_of_each_stream(journal):
    sent, arrived, all_arrived = [], set(), anyio.Event()

    async def handler(record, sent):
        arrived.add(record.stream_id)
        if len(arrived) == 4:
            all_arrived.set()
        await all_arrived.wait()
        sent.append(record.data.n)

    await count(journal, range(12))
    with anyio.fail_after(60):
        await mails(journal, sent, handler=handler).catch_up()
    assert sorted(sent, key=lambda number: number % 4) == [0, 4, 8, 1, 5, 9, 2, 6, 10, 3, 7, 11]
    await mails(journal, sent).catch_up()
    assert len(sent) == 12


@pytest.mark.slow
async def test_processes_share_the_partitions_and_take_over(memory_journal):
    journal, here, there, numbers = memory_journal, [], [], iter(range(0, 10**6, 4))
    first, second = mails(journal, here), mails(journal, there)

    async def shares() -> tuple[int, int]:
        start = next(numbers)
        await first.wait_for(await count(journal, range(start, start + 4)))
        return sum(number >= start for number in here), sum(number >= start for number in there)

    async def is_even() -> bool:
        return await shares() == (2, 2)

    async with first.running():
        assert await shares() == (4, 0)
        async with second.running():
            await until(is_even)
        assert await shares() == (4, 0)
    assert sorted(here + there) == list(range(next(numbers)))


@pytest.mark.slow
async def test_a_parked_event_stops_only_its_partition(journal):
    sent, head = [], await count(journal, range(8))
    projection = mails(journal, sent, handler=Failing(at=1))
    with pytest.raises(ProjectionParkedError, match="'mails' is parked at position 2"):
        await projection.catch_up()
    assert sorted(sent) == [0, 2, 3, 4, 6, 7]
    [follower], [parked] = await followers_of(journal), await ParkedEvents(journal).all()
    assert (follower.name, follower.partitions, follower.position, follower.parked) == ("mails", 4, 1, [parked])
    assert follower.waiting_since is not None
    assert parked.follower == "projection:mails"
    elsewhere = mails(journal, [])
    status = await elsewhere.status()
    assert (status.state, status.position, status.parked.position) == (ProjectionState.PARKED, 1, 2)
    await elsewhere.wait_for(1)
    with pytest.raises(ProjectionParkedError):
        await elsewhere.wait_for(head)
    await ParkedEvents(journal).skip(parked)
    async with projection.running():
        await projection.wait_for(head)
        assert (await projection.status()).lag == 0
    assert sorted(sent) == [0, 2, 3, 4, 5, 6, 7]
    assert [each.waiting_since for each in await followers_of(journal)] == [None]


@pytest.mark.slow
async def test_an_unreadable_event_parks_only_its_partition(memory_journal):
    journal, sent = memory_journal, []
    await journal.event_stream(STREAMS[1], UntypedEvent).persist(UntypedEvent("projection-test-counted", {"n": "x"}))
    await count(journal, range(4))
    projection = mails(journal, sent)
    with pytest.raises(ProjectionParkedError):
        await projection.catch_up()
    assert sorted(sent) == [0, 2, 3]
    await projection.skip(1)
    await projection.catch_up()
    assert sorted(sent) == [0, 1, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [(1, 4), (4, 1), (4, 3)])
async def test_another_number_is_refused_until_repartition(memory_journal, before, after):
    journal, sent = memory_journal, []
    await count(journal, range(4))
    await mails(journal, sent, before).catch_up()
    await count(journal, range(4, 12))
    with pytest.raises(ProjectionParkedError):  # so the partitions are at different positions
        await mails(journal, sent, before, Failing(at=5)).catch_up()
    await count(journal, range(12, 16))
    with pytest.raises(PartitionsError, match=f"has run with partitions={before}, not {after}"):
        await mails(journal, sent, after).catch_up()
    await mails(journal, sent, after).repartition()
    with pytest.raises(PartitionsError):
        await mails(journal, sent, before).catch_up()
    await mails(journal, sent, after).catch_up()
    assert sorted(sent) == list(range(16))
    assert [(each.name, each.partitions, each.parked) for each in await followers_of(journal)] == [("mails", after, [])]


@pytest.mark.slow
async def test_a_skipped_event_stays_skipped_after_repartition(memory_journal):
    journal, sent = memory_journal, []
    await count(journal, range(4))
    undivided = mails(journal, sent, 1, Failing(at=0))
    with pytest.raises(ProjectionParkedError):
        await undivided.catch_up()
    await undivided.skip(1)
    await mails(journal, sent).repartition()
    await mails(journal, sent).catch_up()
    assert sorted(sent) == [1, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("running", [1, 2])
async def test_the_number_cannot_change_while_a_process_runs(memory_journal, running):
    async with mails(memory_journal, [], running).running() as old:
        await old.wait_for(await count(memory_journal, range(4)))
        with pytest.raises(PartitionsError, match="stop that process first"):
            await mails(memory_journal, []).repartition()
        await old.wait_for(await count(memory_journal, range(4)))


async def test_now_is_the_same_position_for_all_partitions(memory_journal):
    sent = []
    await count(memory_journal, range(4))
    async with mails(memory_journal, sent, after="now").running():
        pass
    await count(memory_journal, range(4, 8))
    await mails(memory_journal, sent, after="now").catch_up()
    assert sorted(sent) == [4, 5, 6, 7]


@pytest.mark.slow
async def test_only_removed_events_that_a_partition_has_not_passed_stop_it(journal):
    sent = []
    async with mails(journal, sent).running() as projection:
        head = await count(journal, [0, 4, 8])

        async def have_all_passed() -> bool:
            return (await projection.status()).position >= head

        await until(have_all_passed)
    await journal.delete_events(stream_id=STREAMS[0], older_than=timedelta(0))
    await mails(journal, sent).catch_up()
    await count(journal, [1, 5, 9])
    await journal.delete_events(stream_id=STREAMS[1], older_than=timedelta(0))
    with pytest.raises(EventsRemovedError):
        await mails(journal, sent).catch_up()
    assert sent == [0, 4, 8]


@pytest.mark.slow
async def test_an_erasure_comes_once_between_the_events_of_all_partitions(tmp_path):
    calls, is_broken = [], True

    def joined(record, calls):
        if is_broken and record.stream_id == STREAMS[2]:
            raise RuntimeError("out of paper")
        calls.append(record.position)

    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        projection = mails(journal, calls)
        projection.on(Joined)(joined)
        projection.on_forgotten(lambda person, calls: calls.append(person))
        await projection.catch_up()
        early = await journal.event_stream(STREAMS[2], Joined).persist(Joined("ada", "old@example.org"))
        await journal.forget("ada")
        late = await journal.event_stream(STREAMS[3], Joined).persist(Joined("ada", "new@example.org"))
        with pytest.raises(ProjectionParkedError):
            await projection.catch_up()
        assert calls == []
        assert [view.name for view in await unfinished_views(journal)] == ["mails"]
        is_broken = False
        await projection.catch_up()
        assert calls == [early.position, "ada", late.position]
        assert await unfinished_views(journal) == []


@pytest.mark.slow
@pytest.mark.parametrize("way", ["confirm", "give up"])
async def test_an_open_erasure_stays_open_after_repartition(tmp_path, way):
    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        undivided, divided = mails(journal, [], 1), mails(journal, [])
        for projection in (undivided, divided):
            projection.on(Joined)(lambda record, sent: None)
        await journal.event_stream(STREAMS[2], Joined).persist(Joined("ada", "ada@example.org"))
        await undivided.catch_up()
        await journal.forget("ada")
        await divided.repartition()
        await divided.catch_up()
        assert [view.name for view in await unfinished_views(journal)] == ["mails"]
        await (divided.confirm_erasures() if way == "confirm" else give_up_view(journal, "mails"))
        assert await unfinished_views(journal) == []


async def test_targets_and_numbers_that_cannot_be_right_are_refused(memory_journal):
    with pytest.raises(TypeError, match="need an AtLeastOnce target, not InMemory"):
        Projection("mails", memory_journal, InMemory(list), partitions=2)
    with pytest.raises(TypeError, match="two processes would handle the same events"):
        Projection("mails", memory_journal, AtLeastOnce(None, object()), partitions=2)
    for number in (0, 65, True, 2.0):
        with pytest.raises((TypeError, ValueError), match="partitions"):
            mails(memory_journal, [], number)


@pytest.mark.slow
@pytest.mark.parametrize("partitions", [1, 4])
async def test_a_damaged_event_is_parked_once_and_can_be_skipped(folder_in_memory, partitions):
    damaged, last = await damage_the_second_of_eight(folder_in_memory / "journal.db")
    async with Journal.open(folder_in_memory / "journal.db") as journal:
        sent = []
        projection = mails(journal, sent, partitions)
        with pytest.raises(ProjectionParkedError):
            await projection.catch_up()
        status = await projection.status()
        assert (status.state, status.parked.position, sent) == (ProjectionState.PARKED, damaged, [0])
        with pytest.raises(ProjectionParkedError):
            await projection.wait_for(last)
        (parked,) = await ParkedEvents(journal).all()
        await ParkedEvents(journal).skip(parked)
        async with projection.running():
            await projection.wait_for(last)
            assert sorted(sent) == [0, 2, 3, 4, 5, 6, 7]


@pytest.mark.slow
async def test_repartition_waits_once_for_all_partitions_of_a_dead_process(memory_journal, monkeypatch):
    await count(memory_journal, range(4))
    await mails(memory_journal, []).catch_up()
    for number in range(1, 5):
        note_id, note = f"calliope:turn:projection mails#{number}of4:dead", leader_election.Note(1, 0, "")
        await memory_journal.snapshots.save_snapshot(note_id, note, sequence_number=1)
    monkeypatch.undo()  # the usual pauses
    clock, ended = ManualClock(), []

    async def repartition() -> None:
        await mails(memory_journal, [], 2, clock=clock).repartition()
        ended.append(clock.now())

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(repartition)
        await clock.advance(5 * leader_election.LOST_SECONDS)

    assert leader_election.LOST_SECONDS < ended[0] <= leader_election.LOST_SECONDS + 1
