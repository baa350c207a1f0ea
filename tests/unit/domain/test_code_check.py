"""`check_code` tells whether some classes read a journal."""

import tracemalloc
from dataclasses import dataclass, field, make_dataclass
from datetime import timedelta
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest

from calliope import Journal, UnknownEvent, UntypedEvent, event, upcast
from calliope.domain import Timers
from calliope.inspection import check_code
from calliope.inspection.code_check import REASONS_MAX
from calliope.personal import Personal
from calliope.streams.reading import PAGE_RECORDS_MAX

pytestmark = pytest.mark.anyio


@dataclass
class Sold:
    price: int
    discount: int = 0


@dataclass
class Refunded:
    price: int


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        await journal.event_stream("sales", Sold | Refunded).persist([Sold(9), Refunded(9), Sold(8, 1), Sold(7, 2)])
        yield journal


async def test_classes_that_fit_pass_and_the_librarys_own_events_do_not_count(journal):
    await Timers(journal, "reminders").set("tea", after=timedelta(days=1))
    head = await journal.head()
    for found in (await check_code(journal, Sold | Refunded), await check_code(journal, Sold, Refunded)):
        assert (bool(found), found.problems, found.event_count) == (True, [], 4)
    assert await journal.head() == head


async def test_a_renamed_class_is_reported_until_it_has_its_old_name(journal):
    found = await check_code(journal, Sold | make_dataclass("PaidBack", [("price", int)]) | UnknownEvent)
    assert not found
    (problem,) = found.problems
    assert "'Refunded' (1 event, the first at position 2 of stream 'sales')" in problem
    assert "@event('Refunded')" in problem
    assert await check_code(journal, Sold | event(aliases="Refunded")(make_dataclass("PaidBack", [("price", int)])))


async def test_the_types_and_streams_of_other_services_can_be_left_out(journal):
    await journal.event_stream("stock", UntypedEvent).persist(UntypedEvent("Counted", {}))
    assert not await check_code(journal, Sold, ignore_unknown=["Refunded"])
    assert await check_code(journal, Sold, ignore_unknown=["Refunded", "Counted"])
    assert await check_code(journal, Sold, ignore_unknown="Refunded", prefix="sales")


@pytest.mark.parametrize(
    ("fields", "version", "words"),
    [
        ([("price", int), ("rebate", int, 0)], 1, ["position 3", "'rebate'", "StoredAs('discount')", "(2 events)"]),
        ([("id", UUID, field(default_factory=uuid4))], 1, ["position 1", "'id'", "None = None", "(3 events)"]),
        ([("price", str)], 1, ["position 1", "$.price", "write an upcaster", "(3 events)"]),
        ([("price", int)], 2, ["position 1", "no upcaster from version 1", "@upcast", "(3 events)"]),
    ],
)
async def test_unreadable_events_are_reported_once_with_a_position_and_a_remedy(journal, fields, version, words):
    changed = event(version=version)(make_dataclass("Sold", fields))
    (problem,) = (await check_code(journal, changed, Refunded, ignore_unknown=["Sold"])).problems
    assert [word for word in words if word not in problem] == []


@pytest.mark.slow
async def test_a_second_reason_is_found_behind_many_events_with_a_first_one(journal):
    class Counted(pydantic.BaseModel):
        count: int
        shelf: str

    stock = journal.event_stream("stock", UntypedEvent)
    for page in range(4):
        texts = ["x" * (number % 20) + f"-{page}-" for number in range(PAGE_RECORDS_MAX)]
        await stock.persist([UntypedEvent("Counted", {"count": text, "shelf": "a"}) for text in texts])
    await stock.persist([UntypedEvent("Counted", {"count": 1}), UntypedEvent("Counted", {}, 2)])
    first, second, third = (await check_code(journal, Counted, prefix="stock")).problems
    assert (f"({4 * PAGE_RECORDS_MAX:,} events)" in first, "shelf" in second, "is newer" in third) == (True,) * 3


async def test_the_reasons_of_one_type_are_limited(journal):
    counted = event(version=2)(make_dataclass("Counted", []))
    upcast(counted, from_version=1)(lambda payload: {}[payload["shelf"]])
    stored = [UntypedEvent("Counted", {"shelf": "a" * length}) for length in range(3 * REASONS_MAX)]
    await journal.event_stream("stock", UntypedEvent).persist(stored)
    assert len((await check_code(journal, counted, prefix="stock")).problems) == REASONS_MAX


async def test_replicated_events_are_checked(journal):
    notes = journal.replicated_event_stream("notes", UntypedEvent, replica_id="till", follows="journal")
    await notes.persist(UntypedEvent("Refunded", {"price": "nine"}))
    (problem,) = (await check_code(journal, Sold | Refunded)).problems
    assert "'notes'" in problem


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, PAGE_RECORDS_MAX + 1])
async def test_personal_data_need_no_keys_and_do_not_hide_a_renaming(tmp_path, count):
    marked = Annotated[str, Personal("customer")]
    before, after = (make_dataclass("Joined", [("customer", str), (name, marked, "")]) for name in ("mail", "email"))
    async with Journal.open(tmp_path / "club.db", keys=tmp_path / "keys.db") as journal:
        await journal.event_stream("club", before).persist([before("17", "ada@example.org")] * count)
    async with Journal.open(tmp_path / "club.db", read_only=True) as journal:
        assert await check_code(journal, before)
        (problem,) = (await check_code(journal, after)).problems
    assert "'mail' where Joined has 'email'" in problem
    assert f"({count:,} event" in problem


async def test_archived_events_are_checked_or_the_result_says_that_they_were_not(tmp_path):
    async with Journal.open(tmp_path / "sales.db", archive=tmp_path / "old.db") as journal:
        await journal.event_stream("old", Refunded).persist([Refunded(1), Refunded(2)])
        await journal.event_stream("gone", UntypedEvent).persist(UntypedEvent("Gone", {}))
        await journal.event_stream("new", Sold).persist(Sold(1))
        await journal.archive(stream_id="old")
        await journal.delete_stream("gone")
        whole = await check_code(journal, Sold | Refunded)
        assert (bool(whole), whole.event_count, whole.lacks_archive) == (True, 3, False)
        assert not await check_code(journal, Sold)
    async with Journal.open(tmp_path / "sales.db", read_only=True) as journal:
        assert "archived events were not checked" in repr(await check_code(journal, Sold | Refunded))


@pytest.mark.parametrize("classes", [(), (UntypedEvent,), ([Sold, Refunded],)])
async def test_it_needs_classes(journal, classes):
    with pytest.raises(TypeError, match="classes"):
        await check_code(journal, *classes)


@pytest.mark.slow
async def test_its_memory_does_not_grow_and_it_reports_progress(tmp_path):
    peaks, steps = [], []
    async with Journal.open(tmp_path / "sales.db") as journal:
        for pages in (2, 18):
            for _ in range(pages):
                await journal.event_stream("sales", Sold).persist([Sold(1)] * PAGE_RECORDS_MAX)
            tracemalloc.start()
            try:
                assert await check_code(journal, Sold, on_progress=lambda *step: steps.append(step))
                peaks.append(tracemalloc.get_traced_memory()[1])
            finally:
                tracemalloc.stop()
    assert peaks[1] < 1.5 * peaks[0]
    assert len(steps) >= 22
    assert steps[-1] == (20 * PAGE_RECORDS_MAX, 20 * PAGE_RECORDS_MAX)
