"""A state may contain anything of its events, so snapshots are as unreadable as those once a person is forgotten."""

from dataclasses import dataclass
from typing import Any

import pytest

from calliope import Journal
from calliope.domain import InMemory, JournalOffsets, Projection
from calliope.domain.processes.snapshot import ProcessSnapshot
from calliope.domain.projections.reports import REPORT_PREFIX, Report
from calliope.domain.reacting.carried import Carried
from tests.unit.personal.addresses import Addresses, book
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered, files_with, opened

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("error")]


async def saved(journal: Journal, snapshot_id: str = "book") -> list[int]:
    return [summary.sequence_number for summary in await journal.snapshots.list_snapshots(snapshot_id)]


@pytest.mark.slow
async def test_a_snapshot_is_unreadable_when_one_person_in_it_is_forgotten(tmp_path):
    async with opened(tmp_path) as journal:
        for command in (Registered("ada", ADA), Registered("grace", GRACE), Moved("ada", "GB"), Moved("ada", "FR")):
            await book(journal).execute("book", command)
        assert await saved(journal)
        assert files_with(ADA, tmp_path) == files_with(GRACE, tmp_path) == []
        assert (await journal.snapshots.load_snapshot("book", Addresses)).state == {"ada": ADA, "grace": GRACE}
        await journal.forget("ada")
        assert await journal.snapshots.load_snapshot("book", Addresses) is None
        assert (await book(journal).load("book")).state == {"ada": "", "grace": GRACE}


@pytest.mark.slow
async def test_a_state_from_before_is_not_saved_after_somebody_was_forgotten(tmp_path):
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("book", Happened)
        await stream.persist([Registered("ada", ADA), Registered("grace", GRACE)])
        in_memory: Any = {"ada": ADA, "grace": GRACE}
        await journal.forget("ada")
        await journal.snapshots.save_snapshot("book", in_memory, sequence_number=2)
        await journal.snapshots.save_snapshot("report", in_memory, sequence_number=2)
        assert await saved(journal) == await saved(journal, "report") == []
    async with opened(tmp_path) as journal:  # there is no such state in a new program
        state = (await book(journal).load("book")).state
        await journal.snapshots.save_snapshot("book", state, sequence_number=2)
        await journal.snapshots.save_snapshot("report", state, sequence_number=2)
        for snapshot_id in ("book", "report"):
            snapshot = await journal.snapshots.load_snapshot(snapshot_id, Addresses)
            assert snapshot is not None
            assert snapshot.state == {"ada": "", "grace": GRACE}
        assert files_with(GRACE, tmp_path) == []
        await journal.forget("alan")  # nobody knows him, but a report may come from anywhere
        assert await journal.snapshots.load_snapshot("book", Addresses) is not None
        assert await journal.snapshots.load_snapshot("report", Addresses) is None


@pytest.mark.slow
async def test_a_later_snapshot_knows_the_people_of_the_earlier_ones(tmp_path):
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("book", Happened)
        await stream.persist([Registered("ada", ADA), Moved("ada", "GB"), Registered("grace", GRACE)])
        for number, state in ((1, {"ada": ADA}), (2, {"ada": ADA}), (3, {"ada": ADA, "grace": GRACE})):
            await journal.snapshots.save_snapshot("book", state, sequence_number=number)
        await journal.forget("grace")
        snapshot = await journal.snapshots.load_snapshot("book", Addresses)
        assert snapshot is not None
        assert snapshot.sequence_number == 2
        await journal.forget("ada")
        assert await journal.snapshots.load_snapshot("book", Addresses) is None


@pytest.mark.slow
async def test_a_stream_with_too_many_people_for_one_snapshot_is_protected_as_well(tmp_path, monkeypatch):
    monkeypatch.setattr("calliope.personal.snapshots.KEYS_MAX", 2)
    async with opened(tmp_path) as journal:
        people = [Registered(str(number), f"{number}@x.org") for number in range(4)]
        await journal.event_stream("book", Happened).persist(people)
        for number in (3, 4):
            await journal.snapshots.save_snapshot("book", {"0": "0@x.org"}, sequence_number=number)
        await journal.forget("0")
        assert await journal.snapshots.load_snapshot("book", Addresses) is None


@pytest.mark.slow
async def test_snapshots_without_personal_data_stay_as_they_are(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("plain", Moved).persist([Moved("ada", "GB"), Moved("ada", "FR")])
        await journal.snapshots.save_snapshot("plain", {"ada": "FR"}, sequence_number=2)
        await JournalOffsets(journal).save_offset("mails", 2)
        await journal.event_stream("book", Happened).persist(Registered("ada", ADA))
        await journal.forget("ada")
        await JournalOffsets(journal).save_offset("mails", 3)
    async with Journal.open(tmp_path / "shop.db") as journal:
        assert await journal.snapshots.load_snapshot("plain", Addresses) is not None
        assert await JournalOffsets(journal).load_offset("mails") == 3


@dataclass(frozen=True)
class Customer:
    email: str
    picture: object = None


async def test_errors_about_states_do_not_show_them(tmp_path):
    async with opened(tmp_path) as journal:
        with pytest.raises(Exception, match="a Customer with personal data cannot be stored") as caught:
            await journal.snapshots.save_snapshot("book", Customer(ADA, object()), sequence_number=1)
        assert ADA not in str(caught.value)


@pytest.mark.slow
async def test_a_snapshot_of_a_stream_whose_old_events_were_deleted_may_contain_anybody(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("book", Happened).persist(Registered("ada", ADA))
        await journal.event_stream("book", Happened).persist(Moved("ada", "GB"))
        await journal.delete_events(stream_id="book")
        await journal.snapshots.save_snapshot("book", {"ada": ADA}, sequence_number=2)
        assert (await journal.snapshots.load_snapshot("book", Addresses)).state == {"ada": ADA}
        await journal.forget("ada")
        assert await journal.snapshots.load_snapshot("book", Addresses) is None


async def test_the_snapshot_of_a_process_is_encrypted_if_its_stream_was_just_deleted(tmp_path):
    async with opened(tmp_path) as journal:
        state = ProcessSnapshot(Carried("str", 1, ADA), 1, True, (), (), None, None)
        await journal.snapshots.save_snapshot("calliope:process:welcome:ada", state, sequence_number=2)
    assert files_with(ADA, tmp_path) == []


@pytest.mark.slow
async def test_the_progress_of_a_projection_is_reported_after_forget_and_read_without_keys(tmp_path, monkeypatch):
    monkeypatch.setattr("calliope.domain.projections.reports.WAIT_SECONDS_MAX", 600)
    async with opened(tmp_path) as journal:
        projection = Projection("countries", journal, InMemory[list[str]](list))
        projection.on(Moved)(lambda record, view: view.append(record.data.country))
        await journal.event_stream("book", Happened).persist(Registered("ada", ADA))
        await journal.forget("ada")
        reply = await journal.event_stream("book", Happened).persist(Moved("grace", "US"))
        await projection.catch_up()
        await JournalOffsets(journal).save_lineage("mails", "another journal")
    async with Journal.open(tmp_path / "shop.db") as journal:
        report = await journal.snapshots.load_snapshot(f"{REPORT_PREFIX}countries", Report)
        assert report.state.position == reply.position
        assert await JournalOffsets(journal).load_lineage("mails") == "another journal"


@pytest.mark.slow
@pytest.mark.parametrize("deleted_after", [4, 6, 12])
async def test_an_aggregate_without_its_first_events_loads_after_forget(deleted_after, tmp_path):
    commands = [
        *[Moved("ada", "GB")] * 4,
        Registered("ada", ADA),
        Registered("grace", GRACE),
        *[Moved("ada", "FR")] * 8,
    ]
    async with opened(tmp_path) as journal:
        for number, command in enumerate(commands, 1):
            await book(journal).execute("book", command)
            if number == deleted_after:
                assert (await journal.delete_events(prefix="book", needs_snapshot=True)).events == 1
        assert await saved(journal) == [14, 12, 4, 2]
        await journal.forget("ada")
        assert (await book(journal).load("book")).state == {"ada": "", "grace": GRACE}
        await journal.forget("grace")
    async with opened(tmp_path) as journal:
        for _ in range(4):
            await book(journal).execute("book", Moved("ada", "GB"))
        assert len(await journal.store.list_snapshots("book")) == 2  # plain ones again, so the old ones are gone
        assert (await book(journal).load("book")).state == {"ada": "", "grace": ""}


@pytest.mark.slow
@pytest.mark.parametrize("is_read", [False, True])
async def test_an_archived_aggregate_loads_after_forget(is_read, tmp_path):
    async with opened(tmp_path, archive=tmp_path / "old.db" if is_read else None) as journal:
        for command in (Registered("ada", ADA), Registered("grace", GRACE), Moved("ada", "GB"), Moved("ada", "FR")):
            await book(journal).execute("book", command)
        moved = await journal.archive(None if is_read else tmp_path / "old.db", prefix="book", needs_snapshot=True)
        assert moved.events == (3 if is_read else 0)
        await journal.forget("ada")
        assert (await book(journal).load("book")).state == {"ada": "", "grace": GRACE}


@pytest.fixture
async def journal(anyio_backend):
    """A journal in which Ada was forgotten after the first snapshot."""
    async with Journal.open("memory://", keys="memory://") as journal:
        for command in (Registered("ada", ADA), Registered("grace", GRACE)):
            await book(journal).execute("book", command)
        await journal.forget("ada")
        yield journal


async def test_an_aggregate_saves_snapshots_again_after_each_erasure(journal):
    customers = book(journal)
    await customers.execute("book", Moved("grace", "US"))
    assert (await journal.snapshots.load_snapshot("book", Addresses)).state == {"ada": "", "grace": GRACE}
    await journal.forget("grace")
    await customers.execute("book", Moved("grace", "GB"))
    assert (await journal.snapshots.load_snapshot("book", Addresses)).state == {"ada": "", "grace": ""}


async def test_an_aggregate_with_too_many_people_saves_no_snapshot_after_an_erasure(journal, monkeypatch):
    monkeypatch.setattr("calliope.personal.snapshots.KEYS_MAX", 1)
    await book(journal).execute("book", Registered("alan", "alan@example.org"))
    assert await saved(journal) == [2]


async def test_an_aggregate_saves_no_state_that_an_erasure_has_overtaken(journal, monkeypatch):
    customers = book(journal)
    save = customers._save_snapshot

    async def overtaken(aggregate):
        await journal.forget("grace")
        await save(aggregate)

    monkeypatch.setattr(customers, "_save_snapshot", overtaken)
    await customers.execute("book", Moved("grace", "US"))
    assert await saved(journal) == [2]


async def test_an_old_state_is_not_saved_after_a_snapshot_that_no_longer_names_the_person(journal):
    for _ in range(2):
        await book(journal).execute("book", Moved("grace", "US"))
    await journal.snapshots.save_snapshot("book", {"ada": ADA, "grace": GRACE}, sequence_number=4)
    assert await saved(journal) == [3, 2]


async def test_a_trimmed_stream_of_other_people_gets_snapshots_after_an_erasure(journal):
    for _ in range(6):
        await book(journal).execute("moves", Moved("grace", "US"))
    assert (await journal.delete_events(stream_id="moves", needs_snapshot=True)).events
    await journal.event_stream("moves", Moved).persist(Moved("grace", "GB"))
    await journal.snapshots.save_snapshot("moves", {"grace": "GB"}, sequence_number=7)
    assert await saved(journal, "moves") == [7, 6, 4]


@pytest.mark.slow
async def test_a_person_who_was_forgotten_before_the_start_prevents_no_snapshot(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("book", Happened).persist([Registered("ada", ADA), Moved("ada", "GB")])
        await journal.event_stream("others", Happened).persist(Registered("grace", GRACE))
        await journal.forget("ada")
    async with opened(tmp_path) as journal:
        await journal.snapshots.save_snapshot("book", {"ada": ""}, sequence_number=1)
        await journal.forget("grace")
        await journal.snapshots.save_snapshot("book", {"ada": ""}, sequence_number=2)
        assert await saved(journal) == [2, 1]


async def test_writers_that_save_in_turns_search_a_stream_once_for_each_erasure(journal, monkeypatch):
    await journal.event_stream("moves", Happened).persist([Registered("grace", GRACE), Moved("grace", "US")])
    await journal.snapshots.save_snapshot("moves", {"grace": GRACE}, sequence_number=2)
    customers = book(journal)
    for _ in range(2):
        await customers.execute("moves", Moved("grace", "GB"))
    assert await saved(journal, "moves") == [4, 2]
    read_stream, starts = type(journal.store).read_stream, []

    async def noted(store, stream_id, *, after, **options):
        starts.append(after)
        return await read_stream(store, stream_id, after=after, **options)

    with monkeypatch.context() as patch:
        patch.setattr(type(journal.store), "read_stream", noted)
        await journal.snapshots.save_snapshot("moves", {"grace": GRACE}, sequence_number=4)
    assert starts == [2]

    await journal.forget("grace")
    await customers.execute("moves", Moved("grace", "FR"))
    await journal.snapshots.save_snapshot("moves", {"grace": GRACE}, sequence_number=5)
    assert (await journal.snapshots.load_snapshot("moves", Addresses)).state == {"grace": ""}
