"""Tags that a class declares are stored on every path, and never contain personal data."""

import io
import json
from dataclasses import dataclass, make_dataclass
from typing import Annotated
from uuid import UUID

import pytest

from calliope import EventEncodingError, Journal, UntypedEvent, event
from calliope.domain import Decider, Repository
from calliope.event_log import Columns, import_rows, read_json_lines
from calliope.personal import Personal

pytestmark = pytest.mark.anyio


@event("tagging.lent", tags=["book:{books}", "reader:{reader}", "loan"])
@dataclass(frozen=True)
class Lent:
    books: list[str]
    reader: UUID | int | None = None


@event("tagging.lent-abroad", tags="abroad")
@dataclass(frozen=True)
class LentAbroad(Lent):
    pass


async def tags_in(journal: Journal) -> list[list[str]]:
    return [sorted(record.tags) for record in await journal.records(event_type=UntypedEvent).run_collect()]


async def test_each_event_of_a_request_gets_its_own_tags_and_those_of_the_call(tmp_path):
    async with Journal.open(tmp_path / "j.db") as journal:
        events = [Lent(["a", "b"], 7), Lent([]), Lent([]), LentAbroad(["a"], UUID(int=0))]
        reply = await journal.event_stream("s", Lent).persist(events, tags="x", event_id="first")
        assert reply.records[0].id == "first"
        assert await tags_in(journal) == [
            ["book:a", "book:b", "loan", "reader:7", "x"],
            ["loan", "x"],
            ["loan", "x"],
            ["abroad", "book:a", "loan", f"reader:{UUID(int=0)}", "x"],
        ]


async def test_repositories_replicated_streams_and_plain_data_store_the_tags():
    async with Journal.open("memory://") as journal:
        await Repository(journal, Decider(0, lambda c, _: c, lambda s, _: s), Lent).execute("a", Lent(["a"]))
        await journal.replicated_event_stream("b", Lent, replica_id="r", follows="observed").persist(
            [Lent(["a"]), Lent(["a"])]
        )
        await journal.event_stream("c", UntypedEvent).persist(UntypedEvent("tagging.lent", {"books": ["a"]}))
        assert await tags_in(journal) == [["book:a", "loan"]] * 4


async def test_one_request_to_a_replicated_stream_cannot_have_different_tags():
    async with Journal.open("memory://") as journal:
        with pytest.raises(ValueError, match="persist them one by one"):
            await journal.replicated_event_stream("b", Lent, replica_id="r", follows="observed").persist(
                [Lent(["a"]), Lent(["b"])]
            )
        assert await journal.head() == 0


async def test_an_import_adds_the_tags_and_repeats_no_row_whoever_knows_the_class(monkeypatch):
    async def imported(*books: str, knows_class: bool) -> None:
        rows = [{"stream": "s", "type": "tagging.lent", "books": [book]} for book in books]
        with monkeypatch.context() as patch:
            if not knows_class:
                patch.setattr("calliope.events.codec.tagged_classes", [])
            await import_rows(
                journal,
                read_json_lines(io.BytesIO("\n".join(map(json.dumps, rows)).encode()), Columns("stream", "type")),
            )

    async with Journal.open("memory://") as journal:
        await imported("a", knows_class=False)
        await imported("a", "b", knows_class=True)
        await imported("a", "b", knows_class=False)
        assert await tags_in(journal) == [[], ["book:b", "loan"]]


@pytest.mark.parametrize("template", ["{}", "{a.b}", "{a!r}", "{a:3}", "{a", ""])
def test_an_invalid_template_is_refused(template):
    with pytest.raises(ValueError, match="tag"):
        event(tags=template)


def test_a_function_is_no_template():
    with pytest.raises(TypeError, match="template such as"):
        event(tags=lambda _: [])


@pytest.mark.parametrize(
    ("template", "value", "reason"),
    [
        ("{missing}", "a", "needs its field 'missing'"),
        ("{value}", 1.5, "not float"),
        ("{value}", "a" * 1000, "bytes"),
        ("{value}", list(range(100)), "100 tags"),
    ],
)
async def test_an_event_whose_tags_cannot_be_made_is_refused(template, value, reason):
    event_class = event("tagging.odd", tags=template)(make_dataclass("Odd", [("value", type(value))]))
    async with Journal.open("memory://") as journal:
        with pytest.raises(EventEncodingError, match=reason):
            await journal.event_stream("s", event_class).persist(event_class(value))


@pytest.mark.parametrize("name", ["email", "domain"])
async def test_a_tag_cannot_be_made_from_personal_data(tmp_path, name):
    @event("tagging.registered", tags=["user:{user}", f"mail:{{{name}}}"])
    @dataclass
    class Registered:
        user: str
        email: Annotated[str, Personal("user")]

        @property
        def domain(self) -> str:
            return self.email.partition("@")[2]

    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        with pytest.raises(TypeError, match="forget could not erase it"):
            await journal.event_stream("s", Registered).persist(Registered("u", "ada@example.org"))
        assert await journal.head() == 0
