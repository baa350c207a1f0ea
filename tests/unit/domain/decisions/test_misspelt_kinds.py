"""A read reports a kind of tag that only resembles a declared one."""

from dataclasses import dataclass

import pytest

from calliope import Journal, Query, event
from calliope.domain import Decider, Decisions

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
    [("lectur:", 1), ("Lecture:", 1), ("lecture-", 1), ("aula:", 1), ("lecture:", 0), ("aula-", 0), ("tenant:", 0)],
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
