"""A changed `prefix` or changed `tags` rebuild a view, or stop its run, only if they select other past events."""

import json
from dataclasses import dataclass
from pathlib import Path

import pytest

from calliope import event
from calliope.domain import AtLeastOnce, JournalOffsets, Projection, ProjectionError, SqlView
from calliope.domain.projections.handled import note_list, noted_list

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = json.loads((Path(__file__).parents[3] / "data" / "stored" / "handled-types-2.json").read_text())
"""The list of a view that had the prefix "till" up to position 1, and has had the tag "vip" since."""


@event("filters-sold")
@dataclass
class Sold:
    cents: int


@pytest.fixture
async def view(tmp_path):
    async with SqlView(tmp_path / "views.db", "CREATE TABLE IF NOT EXISTS sales (cents INTEGER)") as opened:
        yield opened


@pytest.fixture
def mails(memory_journal):
    return AtLeastOnce(None, JournalOffsets(memory_journal))


async def sell(journal, stream_id, cents, tags=()):
    await journal.event_stream(stream_id, Sold).persist(Sold(cents), tags=tags)


async def handled(journal, target, *, from_now=False, **options):
    """Run a projection, and return what its handler got."""
    calls, projection = [], Projection(type(target).__name__, journal, target, **options)
    projection.on(Sold, from_now=from_now)(lambda record, _: calls.append(record.data.cents))
    await projection.catch_up()
    return calls


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after", "rebuilt"),
    [
        ({"prefix": "till"}, {}, [1, 2]),
        ({}, {"prefix": "till"}, [2]),
        ({"tags": "vip"}, {"tags": "cash"}, [2]),
        ({}, {"tags": ["vip", "a:b, c"]}, [1]),
        ({"prefix": "web"}, {"tags": "vip"}, []),
        ({"prefix": "t"}, {"prefix": "till"}, []),
    ],
)
async def test_a_view_is_rebuilt_once_if_it_lacks_an_event_or_has_one_too_many(
    memory_journal, view, before, after, rebuilt
):
    await sell(memory_journal, "web", 1, ["vip", "a:b, c"])
    await sell(memory_journal, "till", 2, "cash")
    await handled(memory_journal, view, **before)
    assert [await handled(memory_journal, view, **after) for _ in range(2)] == [rebuilt, []]


@pytest.mark.slow
async def test_a_rollback_is_judged_by_the_filter_that_each_event_has_met(memory_journal, view, mails):
    for cents, prefix in enumerate(["", "till", "", "till"]):
        await sell(memory_journal, "till", cents)
        for target in (view, mails):
            assert await handled(memory_journal, target, prefix=prefix) == [cents]
    await sell(memory_journal, "web", 4)
    await sell(memory_journal, "till", 5)
    assert await handled(memory_journal, view, prefix="till") == [5]
    assert await handled(memory_journal, view) == [0, 1, 2, 3, 4, 5]


async def test_a_mailer_may_select_less_but_needs_from_now_to_select_more(memory_journal, mails):
    await sell(memory_journal, "web", 1)
    await handled(memory_journal, mails)
    await sell(memory_journal, "web", 2)
    await sell(memory_journal, "till", 3)
    assert await handled(memory_journal, mails, prefix="till") == [3]
    with pytest.raises(ProjectionError, match=r"earlier prefix or tags.*from_now=True"):
        await handled(memory_journal, mails)
    await sell(memory_journal, "web", 4)
    assert await handled(memory_journal, mails, from_now=True) == [4]


@pytest.mark.slow
async def test_after_a_removal_only_a_new_version_rebuilds(memory_journal, view):
    for cents, stream_id in enumerate(["old", "web", "till"]):
        await sell(memory_journal, stream_id, cents)
    await handled(memory_journal, view, prefix="till")
    await memory_journal.delete_stream("old")
    with pytest.raises(ProjectionError, match="raise its version"):
        await handled(memory_journal, view, prefix="web")
    assert await handled(memory_journal, view, prefix="web", version=2) == [1]


async def test_the_stored_list_is_written_and_read(memory_journal, mails):
    await sell(memory_journal, "till", 1, "vip")
    await handled(memory_journal, mails, prefix="till")
    await sell(memory_journal, "web", 2)
    await sell(memory_journal, "web", 3, "vip")
    await handled(memory_journal, mails, tags="vip")
    assert await noted_list(memory_journal, "AtLeastOnce") == SAMPLE["note"]
    with pytest.raises(ProjectionError, match="earlier prefix or tags"):
        await handled(memory_journal, mails)


@pytest.mark.parametrize("left", ["without a filter", "with positions"])
async def test_a_list_that_a_worker_of_0_14_0_has_written_last_is_trusted(memory_journal, mails, left):
    await sell(memory_journal, "web", 1)
    await sell(memory_journal, "till", 2)
    await handled(memory_journal, mails, prefix="till")
    listed = await noted_list(memory_journal, "AtLeastOnce")
    await note_list(memory_journal, "AtLeastOnce", f"{listed}:2" if left == "with positions" else listed.split(",")[0])
    assert await handled(memory_journal, mails) == []
