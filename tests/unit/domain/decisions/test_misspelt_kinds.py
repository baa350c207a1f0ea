"""A read reports a kind of tag that only resembles a declared one."""

import tracemalloc
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from calliope import Journal, Query, event
from calliope.domain import Decider, Decisions
from calliope.streams.conditional.spelling import Spelling

pytestmark = pytest.mark.anyio


@event("misspelt.closed", tags=["lecture:{lecture}", "aula-{lecture}"])
@dataclass
class Closed:
    lecture: int


@event("misspelt.joined", tags="lecturer:{lecturer}")
@dataclass
class Joined:
    lecturer: int


@pytest.mark.parametrize("types", [Closed, "misspelt.closed", ()])
@pytest.mark.parametrize(
    ("tag", "count"),
    [(tag, 1) for tag in ("lectur:", "Lecture:", "lecture-", "lecture", "aula:")]
    + [(tag, 0) for tag in ("lecture:", "aula-", "tenant:")],
)
async def test_a_plain_read_is_logged_once(caplog, types, tag, count):
    async with Journal.open("memory://") as journal:
        await journal.event_stream("a", Closed).persist(Closed(1))
        for number in (2, 3):
            await journal.read(Query(tags=f"{tag}{number}", types=types))
    assert ["Spell the tag" in message for message in caplog.messages] == [True] * count


async def test_a_query_for_a_type_that_the_decision_does_not_store_is_logged(caplog):
    queries = [Query(tags="lecturer:1", types=Joined), Query(tags="lectur:1", types=Closed)]
    async with Journal.open("memory://") as journal:
        decider = Decider(0, lambda *_: Joined(1), lambda *_: 0)
        await Decisions(journal, decider, Joined | Closed, reads=lambda _: queries, stream=str).execute(1)
    assert ["'lecture:{lecture}'" in message for message in caplog.messages] == [True]


async def test_a_similar_tag_that_was_given_by_hand_and_found_is_not_logged(caplog):
    async with Journal.open("memory://") as journal:
        await journal.event_stream("a", Closed).persist(Closed(1), tags="lectures:1")
        for number in (1, 2):
            await journal.read(Query(tags=f"lectures:{number}", types=Closed))
    assert not caplog.messages


@event("misspelt.faced", tags=["facade:{number}", "address1:{number}"])
@dataclass
class Faced:
    number: int


@pytest.mark.parametrize("tag", ["facade49-b164-4759-a954-61d9d46b35ff", "facades", "address2:1"])
async def test_an_id_a_word_or_another_number_is_no_misspelt_kind(caplog, tag):
    async with Journal.open("memory://") as journal:
        await journal.read(Query(tags=tag))
    assert not caplog.messages


async def test_a_kind_with_a_number_is_not_logged_for_each_number(caplog):
    async with Journal.open("memory://") as journal:
        for number in range(20):
            await journal.read(Query(tags=f"lecture{number}:open", types=Closed))
    assert len(caplog.messages) == 1


@pytest.mark.slow
def test_tags_that_begin_with_an_id_take_bounded_memory():
    spelling = Spelling()
    tracemalloc.start()
    try:
        before = tracemalloc.get_traced_memory()[0]
        for number in range(10_000):
            query = Query(tags=f"{number:x}:login")
            spelling.note_read([query], [SimpleNamespace(type="LoggedIn")])
        assert tracemalloc.get_traced_memory()[0] - before < 1_000_000
    finally:
        tracemalloc.stop()
