"""Events with the tags of a query, and a type that the program does not know, are never overlooked in silence."""

from dataclasses import dataclass
from io import BytesIO

import pytest

from calliope import (
    Condition,
    ConditionFailedError,
    EventsRemovedError,
    Journal,
    Query,
    UnknownEventTypeError,
    UntypedEvent,
    event,
)
from calliope.copying import copy_journal
from calliope.domain import Decider, Decisions
from calliope.event_log import import_rows
from calliope.event_log.msgpack_records import export_msgpack, read_msgpack
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import Attributes, NewEvent, StoredType, SubclassAttributes, encode_plain
from calliope.streams.conditional import listing
from calliope.streams.conditional.untagged import NOTE_POSITIONS
from tests.unit.calliope.sqlite.damaged_journals import execute

pytestmark = pytest.mark.anyio


@event("unknown.booked", tags="seat:{seat}")
@dataclass
class Booked:
    seat: int


@dataclass
class BookedByPhone(Booked):
    pass


@event("unknown.cleaned")
@dataclass
class SeatCleaned:
    seat: int


@dataclass
class SeatHeld:
    """Has no `@event`. It makes its type known only to a query without `ignore_unknown`."""

    seat: int


@pytest.fixture(params=["memory", "sqlite"])
async def journal(request, tmp_path):
    url = "memory://" if request.param == "memory" else tmp_path / "j.db"
    async with Journal.open(url, durability="relaxed", archive="memory://") as opened:
        yield opened


async def another_program_writes(
    journal: Journal, name: str, *bases: str, seat: int = 7, tag: str = "seat:{}", field: str = "seat"
) -> None:
    attributes = SubclassAttributes(None, (tag.format(seat),), {}, {name: bases})
    new = NewEvent(StoredType(name, 1), encode_plain({field: seat}), attributes)
    await journal.store.append(AppendRequest("other", "plain", [new], 0))


async def book(journal, monkeypatch, query: Query, when: str, *written: str, **form: str) -> None:
    """Read and write, while another program writes at some moment."""

    async def overtaken(request):
        monkeypatch.undo()
        await another_program_writes(journal, *written, **form)
        return await journal.store.append_jointly(request)

    if when == "before the read":
        await another_program_writes(journal, *written, **form)
    unless = Condition(query) if when == "without a read" else (await journal.read(query)).changed
    if when in ("after the read", "without a read"):
        await another_program_writes(journal, *written, **form)
    if when == "under the lock":
        monkeypatch.setattr(journal.store, "append_jointly", overtaken)
    await journal.event_stream("hall", Booked).persist(Booked(7), unless=unless)


at_any_time = pytest.mark.parametrize("when", ["before the read", "after the read", "under the lock", "without a read"])


@at_any_time
@pytest.mark.parametrize(("tags", "is_listed"), [("seat:7", False), ("seat:7", True), ((), False)])
async def test_a_subclass_of_another_program_stops_the_write(journal, monkeypatch, when, tags, is_listed):
    if is_listed:
        await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", seat=1)
    with pytest.raises(UnknownEventTypeError, match=r"'BookedWithVoucher' .* subclass of 'unknown\.booked'"):
        await book(journal, monkeypatch, Query(tags=tags, types=Booked), when, "BookedWithVoucher", "unknown.booked")
    assert await journal.store.stream("hall") is None


@at_any_time
@pytest.mark.parametrize("tags", ["seat:7", ()])
async def test_another_unknown_type_stops_the_write(journal, monkeypatch, when, tags):
    with pytest.raises(UnknownEventTypeError, match=r"@event\('SeatBlocked'\)"):
        await book(journal, monkeypatch, Query(tags=tags, types=Booked), when, "SeatBlocked", "SomeBase")
    assert await journal.store.stream("hall") is None


@dataclass
class SeatViewed:
    """Has no `@event`, and no test uses it with a journal."""

    @dataclass
    class Twice:
        pass


@at_any_time
@pytest.mark.parametrize("name", ["SeatViewed", "SeatViewed.Twice"])
async def test_a_class_in_the_module_of_a_query_is_known_before_its_first_use(journal, monkeypatch, when, name):
    await book(journal, monkeypatch, Query(tags="seat:7", types=Booked), when, name)
    assert await journal.event_stream("hall", Booked).query().run_collect() == [Booked(7)]


async def test_deleted_events_of_an_unknown_type_do_not_count(journal):
    await another_program_writes(journal, "SeatBlocked")
    await journal.event_stream("other", SeatCleaned).persist(SeatCleaned(1))
    assert (await journal.delete_events(stream_id="other")).events == 1
    assert (await journal.read(Query(tags="seat:7", types=Booked))).events == []


@at_any_time
async def test_an_empty_list_ignores_no_type(journal, monkeypatch, when):
    with pytest.raises(UnknownEventTypeError, match=r"'SeatHeld' .*ignore_unknown"):
        await book(journal, monkeypatch, Query(tags="seat:7", types=Booked, ignore_unknown=()), when, "SeatHeld")
    assert await journal.store.stream("hall") is None


@at_any_time
@pytest.mark.parametrize("name", ["Viewed", "unknown.cleaned"])
async def test_ignored_types_and_those_with_a_class_pass_in_silence(journal, monkeypatch, caplog, when, name):
    await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", seat=8)
    await book(journal, monkeypatch, Query(tags="seat:7", types=Booked, ignore_unknown="Viewed"), when, name)
    assert caplog.messages == []


@at_any_time
@pytest.mark.parametrize("tag", ["seat:no-{}", "place:{}"])
async def test_a_subclass_with_other_tags_than_its_base_declares_stops_the_write(journal, monkeypatch, when, tag):
    await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", seat=1, tag=tag)
    query = Query(tags="seat:7", types=Booked)
    with pytest.raises(ConditionFailedError if when == "under the lock" else UnknownEventTypeError):
        await book(journal, monkeypatch, query, when, "BookedWithVoucher", "unknown.booked", tag=tag)
    assert await journal.store.stream("hall") is None
    with pytest.raises(UnknownEventTypeError, match=r"position 2 .* subclass"):
        await journal.read(query)
    assert (await journal.read(Query(tags="seat:8", types=Booked))).events == []
    with pytest.raises(UnknownEventTypeError, match="subclass"):
        await journal.read(Query(tags="seat:7", types=Booked, ignore_unknown="BookedWithVoucher"))


async def test_a_subclass_that_its_base_cannot_read_is_logged_once(journal, caplog):
    for seat in (7, 8):
        await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", tag="place:{}", field="place")
        await journal.read(Query(tags=f"seat:{seat}", types=Booked))
    (message,) = caplog.messages
    assert "lacks the class of type 'BookedWithVoucher'" in message


@pytest.mark.parametrize("tag", ["seat:{}", "place:{}"])
async def test_a_deleted_subclass_stops_the_query(journal, tag):
    await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", tag=tag)
    await journal.event_stream("other", SeatCleaned).persist(SeatCleaned(1))
    assert (await journal.delete_events(stream_id="other")).events == 1
    with pytest.raises(EventsRemovedError):
        await journal.read(Query(tags="seat:7", types=Booked))
    await journal.read(Query(tags="seat:7", types=Booked, skip_removed=True))
    with pytest.raises(EventsRemovedError):
        await journal.read(Query(tags="seat:7", types=Booked, ignore_unknown="BookedWithVoucher"))


async def test_an_ignored_type_still_stops_other_queries(journal):
    await another_program_writes(journal, "BookedWithVoucher")  # from a release that stored no bases
    await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", seat=8)
    await journal.read(Query(tags="seat:7", types=SeatCleaned, ignore_unknown="BookedWithVoucher"))
    for query in (Query(tags="seat:7", types=Booked), Query(tags="seat:7", types=SeatCleaned, ignore_unknown=())):
        with pytest.raises(UnknownEventTypeError):
            await journal.read(query)


async def test_a_known_rival_still_fails_the_condition(journal):
    stream = journal.event_stream("hall", Booked)
    await another_program_writes(journal, "SeatHeld")
    await stream.persist(Booked(7))
    with pytest.raises(ConditionFailedError, match="position 2 "):
        await stream.persist(Booked(7), unless=Condition(Query(tags="seat:7", types=Booked)))


async def test_a_program_without_classes_gets_no_warning(journal, caplog):
    await another_program_writes(journal, "SeatHeld")
    await journal.read(Query(tags="seat:7", types="SeatFreed"), event_type=UntypedEvent)
    assert caplog.messages == []


async def test_a_replicated_event_of_an_unknown_type_is_noticed(journal):
    stream = journal.replicated_event_stream("shared", UntypedEvent, replica_id="berlin", follows="observed")
    await stream.persist(UntypedEvent("BookedWithVoucher", {}), tags="seat:7")
    with pytest.raises(UnknownEventTypeError):
        await journal.read(Query(tags="seat:7", types=Booked, ignore_unknown=()))


@pytest.mark.slow
async def test_the_bases_are_stored_unseen_and_stay_in_imports_copies_and_archives(journal, tmp_path):
    async def stored(holder: Journal) -> list:
        page = await holder.reader.read_stream("hall", after=0, limit=9)
        shown = await holder.records(prefix="hall", event_type=Booked).run_collect()
        assert [(each.tags, each.metadata) for each in shown] == [({"seat:7"}, {})] * 3
        return [record.bases for record in page.records]

    expected, file = [("unknown.booked",), (), ("unknown.booked",)], BytesIO()
    await journal.event_stream("hall", Booked).persist([BookedByPhone(7), Booked(7), BookedByPhone(7)], event_id="1")
    await export_msgpack(journal.records(event_type=UntypedEvent), file)
    async with Journal.open("memory://") as imported, Journal.open(tmp_path / "copy.db") as copy:
        await import_rows(imported, read_msgpack(BytesIO(file.getvalue())))
        await copy_journal(journal, copy)
        assert await stored(journal) == await stored(imported) == await stored(copy) == expected
    assert (await journal.archive(stream_id="hall", whole_streams=True)).events == 3
    found = await journal.reader.read_all(Query(types=Booked).selection, after=0, limit=9)
    assert [record.bases for record in found.records] == expected


@pytest.mark.parametrize("names", [True, [Booked]])
def test_the_option_takes_only_names(names):
    with pytest.raises(TypeError, match="ignore_unknown"):
        Query(types=Booked, ignore_unknown=names)


@at_any_time
@pytest.mark.parametrize(("name", "ignored"), [("Gift", None), ("Gift", "Gift"), ("unknown.cleaned", ())])
async def test_a_type_that_becomes_a_subclass_stops_the_write(journal, monkeypatch, when, name, ignored):
    await another_program_writes(journal, name, seat=1)
    await journal.read(Query(tags="seat:1", types=Booked, ignore_unknown=name))
    query = Query(tags="seat:7", types=Booked, ignore_unknown=ignored)
    with pytest.raises(UnknownEventTypeError, match="subclass"):
        await book(journal, monkeypatch, query, when, name, "unknown.booked")
    assert await journal.store.stream("hall") is None


@pytest.mark.slow
@pytest.mark.parametrize("later_count", [1, NOTE_POSITIONS])
@pytest.mark.parametrize("has_read", [False, True])
async def test_the_bases_are_found_among_the_events_of_older_programs(tmp_path, later_count, has_read):
    async with Journal.open(tmp_path / "j.db") as journal, Journal.open(tmp_path / "j.db") as other:
        await another_program_writes(other, "unknown.cleaned", seat=1)
        if has_read:
            await journal.read(Query(tags="seat:1", types=Booked))
        await another_program_writes(other, "unknown.cleaned", "unknown.booked")
        await another_program_writes(other, "unknown.cleaned", seat=2)
        await other.event_stream("hall", Booked).persist([Booked(3)] * later_count)
        with pytest.raises(UnknownEventTypeError, match="subclass"):
            await journal.read(Query(tags="seat:7", types=Booked))
        assert (await journal.read(Query(tags="seat:7", types=[Booked, SeatCleaned]))).events == [SeatCleaned(7)]


@pytest.mark.parametrize("is_used_late", [False, True])
async def test_a_known_class_may_have_another_base_of_the_same_name(journal, is_used_late):
    of_hall, of_billing = (dataclass(type("Fact", (), {"__module__": module})) for module in ("hall", "billing"))
    await another_program_writes(journal, "SeatBilled", "Fact")
    if is_used_late:
        await journal.read(Query(tags="seat:1", types=of_hall))
    journal.event_stream("bills", dataclass(type("SeatBilled", (of_billing,), {})))
    assert (await journal.read(Query(tags="seat:7", types=of_hall, ignore_unknown=()))).events == []


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_stored_command_is_a_duplicate_though_its_query_is_stopped(journal, is_deleted):
    decider, query = Decider(0, lambda seat, _: Booked(seat), lambda *_: 0), Query(tags="seat:7", types=Booked)
    decisions = Decisions(journal, decider, Booked, reads=lambda _: query, stream=lambda _: "hall")
    await decisions.execute(7, command_id="first")
    for _ in range(2):
        await another_program_writes(journal, "BookedWithVoucher", "unknown.booked")
    if is_deleted:
        await journal.delete_events(stream_id="other")
    assert (await decisions.execute(7, command_id="first")).duplicate
    with pytest.raises(EventsRemovedError if is_deleted else UnknownEventTypeError):
        await decisions.execute(7, command_id="second")


async def test_a_damaged_event_of_another_type_stops_no_query(tmp_path):
    path = tmp_path / "j.db"
    async with Journal.open(path) as journal:
        await another_program_writes(journal, "BookedWithVoucher", "unknown.booked", seat=8)
        await another_program_writes(journal, "unknown.cleaned", seat=1)
        await journal.event_stream("hall", Booked).persist(Booked(7))
    execute(path, "UPDATE event SET payload = x'80' WHERE position = 2")
    async with Journal.open(path) as journal:
        assert (await journal.read(Query(tags="seat:7", types=Booked))).events == [Booked(7)]
        with pytest.raises(UnknownEventTypeError, match="subclass"):
            await journal.read(Query(tags="seat:8", types=Booked))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["Gift", "unknown.cleaned"])
async def test_bases_that_only_an_old_event_has_are_found_and_noted(tmp_path, monkeypatch, name):
    async with Journal.open(tmp_path / "j.db") as journal:
        await another_program_writes(journal, name, "unknown.booked")
        newer = NewEvent(StoredType(name, 1), encode_plain({"seat": 1}), Attributes(tags=("seat:1",)))
        await journal.store.append(AppendRequest("other", "plain", [newer] * NOTE_POSITIONS, 0))
    for _ in range(2):
        async with Journal.open(tmp_path / "j.db") as journal:
            with pytest.raises(UnknownEventTypeError, match="subclass"):
                await journal.read(Query(tags="seat:7", types=Booked, ignore_unknown=name))
        monkeypatch.delattr(listing, "lineages_of", raising=False)  # the second start reads only the note


@pytest.mark.slow
async def test_a_listing_of_other_events_does_not_count(tmp_path):
    async with Journal.open("memory://") as first, Journal.open(tmp_path / "j.db") as restored:
        await restored.store.take_id(first.store.journal_id)
        await another_program_writes(restored, "unknown.cleaned", "unknown.booked")
        for journal in (first, restored):
            await journal.event_stream("hall", Booked).persist([Booked(3)] * NOTE_POSITIONS)
        await first.read(Query(tags="seat:7", types=Booked))
        await restored.store.save_snapshot(await first.store.load_snapshot(listing.LISTING_ID, through=0))
    async with Journal.open(tmp_path / "j.db") as restored:
        with pytest.raises(UnknownEventTypeError, match="subclass"):
            await restored.read(Query(tags="seat:7", types=Booked))


@pytest.mark.parametrize("when", ["before the read", "after the read", "without a read"])
async def test_the_option_ignores_unknown_types_with_other_tags(journal, monkeypatch, caplog, when):
    query = Query(tags="seat:7", types=Booked, ignore_unknown=())
    await book(journal, monkeypatch, query, when, "PlaceTaken", tag="place:{}", field="place")
    await journal.read(query)
    assert not caplog.messages


@pytest.mark.parametrize("ignored", [None, ["Reserved"]])
async def test_unknown_types_with_other_tags_cause_no_warning(journal, caplog, ignored):
    await another_program_writes(journal, "Reserved", tag="place:{}")
    await journal.event_stream("untagged", UntypedEvent).persist(UntypedEvent("Swept", {}))
    for seat in (7, 8):
        await journal.read(Query(tags=f"seat:{seat}", types=Booked, ignore_unknown=ignored and [*ignored, "Swept"]))
    assert not caplog.messages


@pytest.mark.parametrize(("tag", "count"), [("seats:7", 1), ("seat:7", 0), ("seat:1", 0)])
async def test_a_decision_that_cannot_find_its_own_events_is_logged(journal, caplog, tag, count):
    await journal.event_stream("hall", Booked).persist(Booked(1))
    decider = Decider(0, lambda seat, _: Booked(seat), lambda *_: 0)
    decisions = Decisions(journal, decider, Booked, reads=lambda _: Query(tags=tag, types=Booked), stream=str)
    for _ in range(2):
        await decisions.execute(7)
    assert ["have never found" in message for message in caplog.messages] == [True] * count


@event("unknown.moved", tags=["from:{source}", "to:{target}"])
@dataclass
class Moved:
    source: int
    target: int


@pytest.mark.parametrize(
    ("tags", "types", "count"),
    [
        ("from:1 too:2", Moved, 1),
        ("from:1 to:02", Moved, 1),
        ("form:1", (), 1),
        ("from:1 too:2", (), 1),
        ("from:1 to:02", (), 1),
        ("from:1 To-2", (), 1),
        ("from:1 to:1", (), 0),
        ("from:1 from:3", (), 0),
        ("from:1 to:1", Moved, 0),
        ("from:1 from:3", Moved, 0),
        ("from:1 blocked:1", (), 0),
    ],
)
async def test_each_query_of_a_decision_is_checked_for_misspelt_tags(journal, caplog, tags, types, count):
    queries = [Query(tags=tag, types=types) for tag in tags.split()]
    decider = Decider(0, lambda *_: Moved(1, 2), lambda *_: 0)
    await Decisions(journal, decider, Moved, reads=lambda _: queries, stream=str).execute(1)
    assert ["have never found" in message for message in caplog.messages] == [True] * count


@pytest.mark.parametrize(("tag", "count"), [("seat:7", 0), ("seat-7", 1), ("seat:07", 1)])
async def test_a_misspelt_tag_in_a_read_by_hand_is_logged_once(journal, caplog, tag, count):
    for _ in range(2):
        seen = await journal.read(Query(tags=tag, types=Booked))
        await journal.event_stream("seats", Booked).persist(Booked(7), unless=seen.changed)
    assert caplog.text.count("have never found") == count


async def test_a_query_without_types_need_find_only_one_event_of_its_write(journal, caplog):
    seen = await journal.read(Query(tags="seat:7"))
    await journal.event_stream("seats", Booked | Moved).persist([Booked(7), Moved(1, 2)], unless=seen.changed)
    assert not caplog.messages
