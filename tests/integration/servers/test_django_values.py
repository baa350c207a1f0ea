"""An error about one of Django's values names its type, and a conversion that works."""

import re
from dataclasses import dataclass, make_dataclass
from decimal import Decimal

import pytest
from django.db.models import TextChoices
from django.utils.functional import lazystr
from django.utils.safestring import SafeString

from calliope import EventEncodingError, Journal
from calliope.domain import Rejection
from replication import Node
from replication.records import Records

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


class Status(TextChoices):
    NEW = "new"


@dataclass
class Note:
    text: str


@pytest.mark.parametrize(
    ("declared", "value"),
    [
        (str, Status.NEW),
        (Status, "new"),
        (str, SafeString("hi")),
        (str, lazystr(SafeString("hi"))),
        (Decimal, 0),
        (Decimal, 0.1),
    ],
    ids=["member", "loaded choice", "safe", "lazy", "int", "float"],
)
async def test_the_advised_conversion_is_stored(declared, value):
    changed = make_dataclass("Changed", [("field", declared)])
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("order", changed)
        with pytest.raises(EventEncodingError, match=f"its type is {type(value).__name__}") as refused:
            await stream.persist(changed(value))
        conversion = re.search("with `(.*)`", str(refused.value))[1]
        await stream.persist(changed(eval(conversion, globals(), dict.fromkeys(("value", "member", "text"), value))))
        assert [str(each.field) for each in await stream.query().run_collect()] == [str(value)]


@pytest.mark.parametrize("text", [SafeString("hi"), lazystr("hi")], ids=["safe", "lazy"])
async def test_tags_ids_and_metadata_get_the_advice_too(text):
    async with Journal.open("memory://") as journal:
        for options in ({"tags": text}, {"tags": [text]}, {"event_id": text}, {"metadata": {"by": text}}):
            with pytest.raises((TypeError, ValueError), match=f"its type is {type(text).__name__}.*join"):
                await journal.event_stream("notes", Note).persist(Note("hi"), **options)


def test_a_rejection_names_a_lazy_text():
    with pytest.raises(TypeError, match=r"a lazy text.*join"):
        Rejection(lazystr("sold out"))


async def test_a_record_takes_a_safe_string_and_names_a_lazy_text(tmp_path):
    async with Node.open("memory://", replica_id="a") as node, Records.open(node, tmp_path / "index.db") as records:
        notes = await records.collection("notes", Note)
        assert await notes.get(await notes.insert(Note(SafeString("hi")))) == Note("hi")
        with pytest.raises(ValueError, match=r"a lazy text.*join"):
            await notes.insert(Note(lazystr("hi")))
