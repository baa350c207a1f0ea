"""Old code that accepts `UnknownEvent` goes on with the events of newer code, and heals at its upgrade."""

import json
from dataclasses import dataclass

import pytest

from calliope import (
    EventDecodingError,
    Journal,
    MissingUpcasterError,
    Query,
    UnknownEvent,
    UnknownEventTypeError,
    UntypedEvent,
    event,
    upcast,
)
from calliope.domain import (
    AtLeastOnce,
    InMemory,
    JournalOffsets,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Repository,
    first_stands,
)
from calliope.domain.projections.lineage import Lineage
from calliope.domain.sql_view import SqlView
from calliope.retention.snapshots.stream import snapshots_id
from tests.helpers.postgres import new_schema, url_of_schema
from tests.unit.calliope.replicas import exchange
from tests.unit.domain.unknown_events import (
    LOCKED,
    NEW,
    NOTES,
    OLD,
    SAMPLE,
    WITH_SNAPSHOTS,
    Locked,
    Noted,
    Signed,
    check_selection,
    listing,
    snapshot_count,
    write,
)
from tests.unit.domain.unknown_events import two as two

pytestmark = pytest.mark.anyio


@event("unknown.priced", version=1)
@dataclass
class InEuros:
    euros: int


@event("unknown.priced", version=2)
@dataclass
class InCents:
    cents: int


upcast(InCents, from_version=1)(lambda fields: {"cents": 100 * fields["euros"]})


async def test_queries_yield_unknown_events_only_on_request(two):
    journal = two[0]
    await write(journal, Noted(1), Locked(), Noted(2))
    with pytest.raises(UnknownEventTypeError):
        await journal.replicated_event_stream("x", Noted, replica_id="old").query().run_collect()
    stream = journal.replicated_event_stream("x", OLD, replica_id="old", follows="observed")
    assert await stream.query().run_collect() == [Noted(1), LOCKED, Noted(2)]
    assert await stream.live_query().take(3).run_collect() == [Noted(1), LOCKED, Noted(2)]
    with pytest.raises(TypeError, match="not an event of this stream"):
        await stream.persist(LOCKED)


async def test_plain_streams_damaged_events_and_missing_upcasters_still_raise(two):
    @event("unknown.counted", version=2)
    @dataclass
    class Counted:
        pass

    journal = two[0]
    await journal.event_stream("plain", Locked).persist(Locked())
    with pytest.raises(UnknownEventTypeError):
        await journal.event_stream("plain", OLD).query().run_collect()
    for name, error in (("Noted", EventDecodingError), ("unknown.counted", MissingUpcasterError)):
        await write(journal, UntypedEvent(name, {}), stream_id=name)
        with pytest.raises(error):
            await journal.replicated_event_stream(name, OLD | Counted, replica_id="old").query().run_collect()


async def test_as_a_type_it_selects_the_other_replicated_events_of_the_application(two):
    await check_selection(two[0])


async def test_it_selects_the_same_events_on_postgres(postgres_url):
    async with Journal.open(url_of_schema(postgres_url, new_schema())) as journal:
        await check_selection(journal)


async def test_an_unknown_event_with_personal_data_needs_no_key(tmp_path):
    async with Journal.open("memory://", keys=tmp_path / "keys") as new, Journal.open("memory://") as old:
        await write(new, Signed("17", "Ada"))
        await exchange(old, new)
        target = InMemory(dict)
        await listing(old, target, Noted, UnknownEvent).catch_up()
        assert target.view == {"x": [UnknownEvent("Signed", 1)]}


async def test_a_policy_neither_gets_an_unknown_event_nor_hides_it(two):
    def only_even(_, change):
        return [each for each in change.events if each.number % 2 == 0]

    old, new = two
    await write(old, Noted(0), name="old")
    await Repository(new, NOTES, NEW, replica_id="new").execute("x", [Noted(1), Locked(), Noted(2)])
    await exchange(*two)
    for policy, kept in ((only_even, [Noted(2)]), (first_stands, [])):
        loaded = await Repository(old, NOTES, OLD, replica_id="old", conflict_policy=policy).load("x")
        assert loaded.state == [repr(each) for each in (Noted(0), *kept, LOCKED)]


async def test_old_code_saves_no_snapshot_over_an_unknown_event(two):
    journal = two[0]
    await write(journal, Locked())
    old = Repository(journal, NOTES, OLD, replica_id="old", **WITH_SNAPSHOTS)
    for number in range(10):
        await old.execute("x", Noted(number))
    assert await snapshot_count(journal) == 0
    upgraded = Repository(journal, NOTES, NEW, replica_id="old", **WITH_SNAPSHOTS)
    assert (await upgraded.execute("x", Noted(10))).state[0] == repr(Locked())
    assert await snapshot_count(journal) == 1


@pytest.mark.slow
async def test_old_code_uses_no_snapshot_that_hides_an_unknown_event(two):
    journal = two[0]
    new = Repository(journal, NOTES, NEW, replica_id="new", **WITH_SNAPSHOTS)
    for each in (Locked(), *map(Noted, range(10))):
        await new.execute("x", each)
    assert await snapshot_count(journal) > 1
    old = Repository(journal, NOTES, OLD, replica_id="old", **WITH_SNAPSHOTS)
    assert (await old.load("x")).state[0] == repr(LOCKED)


async def test_the_stored_sample_opens(two):
    sample, journal = json.loads(SAMPLE.read_text()), two[0]
    await write(journal, UntypedEvent("Locked", {}), UntypedEvent("Noted", {"number": 1}))
    await write(journal, UntypedEvent("calliope.aggregate.snapshot", sample["snapshot"]), stream_id=snapshots_id("x"))
    for event_type, first in ((NEW, "from the snapshot"), (OLD, repr(LOCKED))):
        repository = Repository(journal, NOTES, event_type, replica_id="old", **WITH_SNAPSHOTS)
        assert (await repository.load("x")).state == [first, repr(Noted(1))]
    lineage = Lineage.parse(sample["lineage"])
    assert (lineage.anchor, lineage.unknown, str(lineage)) == ("j 2 7", "0123456789abcdef", sample["lineage"])


async def test_a_view_shows_a_newer_version_and_heals_when_the_code_knows_it(two):
    journal, target = two[0], InMemory(dict)
    await write(
        journal, UntypedEvent("unknown.priced", {"cents": 250}, 2), UntypedEvent("unknown.priced", {"euros": 3})
    )
    view = target.view
    for _ in range(2):
        await listing(journal, target, InEuros, UnknownEvent, prefix="x").catch_up()
    assert target.view is view, "the same code does not rebuild it"
    assert view == {"x": [UnknownEvent("unknown.priced", 2), InEuros(3)]}
    await listing(journal, target, InCents, UnknownEvent, prefix="x").catch_up()
    assert target.view == {"x": [InCents(250), InCents(300)]}


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_a_running_view_on_sqlite_shows_a_new_type_and_heals_after_the_upgrade(two, tmp_path):
    journal = two[0]

    async def shown_after(added, *classes):
        async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS seen (class TEXT)") as view:
            projection = Projection("seen", journal, view)
            for each in classes:
                projection.on(each)(
                    lambda record, rows: rows.write("INSERT INTO seen VALUES (:it)", it=type(record.data).__name__)
                )
            async with projection.running():
                if added:
                    await write(journal, *added)
                await projection.wait_for(await journal.head(), timeout=60)
            return [name for (name,) in await view.fetch("SELECT class FROM seen ORDER BY rowid")]

    assert await shown_after([Noted(1), Locked()], Noted, UnknownEvent) == ["Noted", "UnknownEvent"]
    assert await shown_after([], Noted, Locked, UnknownEvent) == ["Noted", "Locked"]


@pytest.mark.parametrize("replays", [False, True])
async def test_a_view_judges_a_stream_with_unknown_events_by_its_own_repository(two, replays):
    journal, target = two[0], InMemory(dict)
    await write(journal, Locked(), name="ana")
    await write(journal, Noted(1), name="ben")
    await write(journal, Locked(), name="cleo")
    others = Repository(journal, NOTES, InEuros | UnknownEvent, replica_id="old")
    notes = Repository(journal, NOTES, OLD, replica_id="old", conflict_policy=first_stands)
    projection = listing(journal, target, Noted, UnknownEvent, accepted_by=[others, notes])
    if replays:
        projection.on_replay(lambda stream_id, view: view.pop(stream_id, None))
    await projection.catch_up()
    assert target.view == {"x": [LOCKED, LOCKED]}


async def test_a_view_without_a_handler_for_unknown_events_warns_and_heals(two, caplog):
    journal, target = two[0], InMemory(dict)
    await write(journal, Locked(), Locked(), Noted(1))
    notes = Repository(journal, NOTES, OLD, replica_id="old", prefix="x")
    await listing(journal, target, Noted, accepted_by=notes).catch_up()
    assert (target.view, caplog.text.count("To show that, handle UnknownEvent")) == ({"x": [Noted(1)]}, 1)
    await listing(journal, target, Noted, Locked).catch_up()
    assert target.view == {"x": [Locked(), Locked(), Noted(1)]}


@pytest.mark.parametrize(("prefix", "newer"), [("x", Locked()), ("", UntypedEvent("Noted", {}, 2))])
async def test_other_streams_of_the_program_neither_cause_a_warning_nor_hide_one(two, caplog, prefix, newer):
    journal = two[0]
    notes = Repository(journal, NOTES, OLD, replica_id="old", prefix=prefix)
    projection = listing(journal, InMemory(dict), Noted, accepted_by=notes)
    await write(journal, Locked(), stream_id="door")
    await projection.catch_up()
    assert "newer code" not in caplog.text
    for _ in range(2):
        await write(journal, newer)
        await projection.catch_up()
    assert caplog.text.count("stream 'x', which newer code has written") == 1


async def test_a_target_that_cannot_be_rebuilt_warns_and_goes_on_after_the_upgrade(two, caplog):
    journal, handled = two[0], []
    for classes in ((UnknownEvent,), (Locked, UnknownEvent)):
        await write(journal, Locked())
        projection = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)))
        for each in classes:
            projection.on(each)(lambda record, _: handled.append(record.data))
        await projection.catch_up()
    assert (handled, caplog.text.count("cannot be rebuilt")) == ([LOCKED, Locked()], 1)


async def test_what_cannot_repeat_its_work_refuses_unknown_events(two):
    journal, notes = two[0], Repository(two[0], NOTES, Noted)
    process = Process(0, lambda record: "one", lambda state, _: None, lambda state, _: state)
    with pytest.raises(TypeError, match="must not contain UnknownEvent"):
        ProcessManager(journal, "process", process, events=OLD, commands=Noted, deliver=notes)
    with pytest.raises(TypeError, match="must not contain UnknownEvent"):
        Receptor(journal, "receptor", lambda record: None, events=OLD, commands=Noted, deliver=notes)
    with pytest.raises(TypeError, match="UnknownEvent has no stored name"):
        Query(types=OLD)
