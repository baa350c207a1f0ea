"""The position of a read carries a bookmark, and still goes wherever an int goes."""

import copy
import gzip
import inspect
import json
import pickle
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

import msgspec
import pydantic
import pytest

from calliope import Condition, ConditionFailedError, Journal, Query, UntypedEvent
from calliope.copying import back_up, restore
from calliope.domain import Decider, Decisions, JournalOffsets
from calliope.events.bookmark import Bookmark
from calliope.events.position import Position
from calliope.streams.conditional.matching import Matcher
from crdts import GCounter, LWWRegister, ORSet
from tests.helpers.samples import for_each_sample

SEVEN = Position(7, (5, 1, 2))


@dataclass
class ReadUpTo:
    position: int
    others: list[int]
    by_position: dict[int, float]
    anything: Any
    at: datetime


class Form(pydantic.BaseModel, strict=True):
    position: int
    anything: Any


@pytest.mark.parametrize(
    "use",
    [
        repr,
        str,
        hash,
        "{:03d}".format,
        copy.deepcopy,
        msgspec.msgpack.encode,
        msgspec.to_builtins,
        lambda n: json.dumps({n: n}),
        lambda n: msgspec.json.encode({n: n}),
        lambda n: msgspec.convert(n, int),
        lambda n: Form(position=n, anything=n).model_dump_json(),
        lambda n: bool(inspect.getmembers(type(n))),
        lambda n: type(n)(3),
    ],
)
def test_a_position_acts_as_its_number(use):
    assert use(SEVEN) == use(7)


def test_yaml_writes_a_position_as_its_number():
    yaml = pytest.importorskip("yaml")
    twice = [Position(7)] * 2
    assert yaml.safe_dump(twice) == yaml.dump(twice) == "- 7\n- 7\n"


@pytest.mark.slow
def test_yaml_may_be_imported_after_the_read():
    pytest.importorskip("yaml")
    program = (
        "from calliope.events.position import Position; at = Position(7); import yaml; print(yaml.safe_dump([at]))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "- 7\n\n"


def test_a_copy_keeps_the_bookmark():
    assert copy.copy(SEVEN).bookmark == copy.deepcopy(SEVEN).bookmark == Bookmark(5, 1, 2)


def test_sqlite_stores_a_position():
    with closing(sqlite3.connect(":memory:")) as connection:
        assert connection.execute("SELECT ?", [SEVEN]).fetchone() == (7,)


def test_crdts_store_a_position():
    counter, register, members = GCounter("a"), LWWRegister("a"), ORSet("a")
    counter.increment(SEVEN)
    register.assign(SEVEN, timestamp=SEVEN)
    members.add(SEVEN)
    assert [(type(each), each) for each in (counter.value, register.value, *members.value)] == [(int, 7)] * 3


@pytest.mark.anyio
@pytest.mark.parametrize("store", ["sqlite", "postgres", "nats"])
async def test_a_journal_takes_a_position_as_data_and_as_an_argument(new_url, store):
    async with Journal.open(new_url(store)) as journal:
        stream, untyped = journal.event_stream("reads", ReadUpTo), journal.event_stream("untyped", UntypedEvent)
        await untyped.persist(UntypedEvent("Noted", {"at": SEVEN}))
        n = (await journal.read(Query(), event_type=UntypedEvent)).position
        event = ReadUpTo(n, [n], {n: n}, {"at": n}, datetime.now(timezone(timedelta(hours=2))))
        await stream.persist(event, metadata={"at": n})
        await journal.snapshots.save_snapshot("reads", {"at": n}, sequence_number=Position(1))
        await JournalOffsets(journal).save_offset("reads", n)
        assert await JournalOffsets(journal).load_offset("reads") == n
        for records in (journal.records, journal.live_records):
            record = await records(n, event_type=ReadUpTo).run_first()
            assert (record.data, record.metadata["at"]) == (event, n)
        (first,) = await journal.records(until=n, event_type=UntypedEvent).run_collect()
        assert first.data.data == {"at": 7}


@pytest.mark.anyio
async def test_a_bookmark_notices_a_restore_that_brings_back_a_deleted_stream(tmp_path):
    query, booked = Query(tags="seat"), UntypedEvent("Booked", 1)
    async with Journal.open(tmp_path / "shop.db") as journal:
        for stream_id in ("ada", "prices"):
            await journal.event_stream(stream_id, UntypedEvent).persist(booked, tags="seat")
        await back_up(str(tmp_path / "shop.db"), tmp_path / "monday")
        await journal.delete_stream("ada")
        changed = Condition(query, after=(await journal.read(query, event_type=UntypedEvent)).bookmark)
        await journal.event_stream("ben", UntypedEvent).persist(booked, unless=changed)
    await restore(tmp_path / "monday", str(tmp_path / "restored.db"))
    async with Journal.open(tmp_path / "restored.db") as journal:
        with pytest.raises(ConditionFailedError):
            await journal.event_stream("ben", UntypedEvent).persist(booked, unless=changed)


@pytest.mark.anyio
@pytest.mark.parametrize("then", ["nothing", "an own write", "a removal during the read"])
async def test_a_bookmark_includes_what_another_process_has_just_deleted(tmp_path, monkeypatch, then):
    monkeypatch.setattr("calliope.retention.removal_count.LOOK_SECONDS", 1e9)
    query, booked, matches = Query(tags="seat"), UntypedEvent("Booked", 1), Matcher.matches

    async def overtaken(*arguments):
        found = await matches(*arguments)
        await other.delete_stream("news")
        return found

    async with Journal.open(tmp_path / "shop.db") as journal, Journal.open(tmp_path / "shop.db") as other:
        for stream_id, tag in [("ada", "seat"), ("prices", "seat"), ("news", "news")]:
            await journal.event_stream(stream_id, UntypedEvent).persist(booked, tags=tag)
        await back_up(str(tmp_path / "shop.db"), tmp_path / "monday")
        await journal.read(query, event_type=UntypedEvent)
        await other.delete_stream("ada")
        with monkeypatch.context() as patch:
            if then == "an own write":
                await journal.event_stream("news", UntypedEvent).persist(booked)
            elif then == "a removal during the read":
                patch.setattr(Matcher, "matches", overtaken)
            changed = Condition(query, after=(await journal.read(query, event_type=UntypedEvent)).bookmark)
        await journal.event_stream("ben", UntypedEvent).persist(booked, unless=changed)
    await restore(tmp_path / "monday", str(tmp_path / "restored.db"))
    async with Journal.open(tmp_path / "restored.db") as journal:
        with pytest.raises(ConditionFailedError):
            await journal.event_stream("ben", UntypedEvent).persist(booked, unless=changed)


@pytest.mark.anyio
async def test_a_lone_writer_and_decisions_do_not_ask_for_removals(tmp_path, monkeypatch):
    query, booked = Query(tags="seat"), UntypedEvent("Booked", 1)
    async with Journal.open(tmp_path / "shop.db") as journal, Journal.open(tmp_path / "shop.db") as other:
        stream = journal.event_stream("ada", UntypedEvent)
        await stream.persist(booked, tags="seat")
        for _ in range(3):
            await stream.persist(booked)
            assert (await journal.read(query, event_type=UntypedEvent)).events == [booked]
            monkeypatch.setattr("calliope.retention.removal_count.version_of", None)
        await other.event_stream("news", UntypedEvent).persist(booked)
        decider = Decider(initial=0, decide=lambda command, state: [booked], evolve=lambda state, event: state)
        decisions = Decisions(journal, decider, UntypedEvent, reads=lambda command: query, stream=lambda command: "ben")
        assert (await decisions.execute(None)).position == 6


@pytest.mark.anyio
@pytest.mark.parametrize("form", ["position", "bookmark"])
async def test_the_next_page_notices_a_restore_that_brings_back_earlier_events(tmp_path, form):
    query = Query(tags="seat")
    async with Journal.open(tmp_path / "shop.db") as journal:
        for stream_id in ("ada", "ben", "cem", "dan"):
            await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Booked", 1), tags="seat")
        await back_up(str(tmp_path / "shop.db"), tmp_path / "monday")
        await journal.delete_stream("ada")
        after = getattr(await journal.read(query, limit=1, event_type=UntypedEvent), form)
        await journal.delete_stream("dan")
    async with Journal.open(tmp_path / "shop.db") as journal:
        page = await journal.read(query, after=after, event_type=UntypedEvent)
        assert [record.stream_id for record in page.records] == ["cem"]
    await restore(tmp_path / "monday", str(tmp_path / "restored.db"))
    async with Journal.open(tmp_path / "restored.db") as journal:
        with pytest.raises(ValueError, match="from before a restore"):
            await journal.read(query, after=after, event_type=UntypedEvent)


@pytest.mark.parametrize("text", ["2.5", "2.", ".5--00000001", "5.2--00000001", "2.5--00000001.7"])
def test_a_broken_bookmark_of_a_page_is_refused(text):
    with pytest.raises(ValueError, match="bookmark of a read"):
        Condition(Query(), after=text)


@pytest.mark.anyio
@for_each_sample("bookmarks-1.db.gz")
async def test_stored_bookmarks_continue_their_reads(sample, tmp_path, caplog):
    (tmp_path / "shop.db").write_bytes(gzip.decompress(sample.read_bytes()))
    async with Journal.open(tmp_path / "shop.db") as journal:
        texts = (await journal.snapshots.load_snapshot("bookmarks", list[str])).state
        pages = [await journal.read(Query(tags="seat"), after=text, event_type=UntypedEvent) for text in texts]
    assert [re.sub("[0-9a-f]{8}", "x", text) for text in texts] == ["2-x-x", "3.6--x", "6--x"]
    assert [[record.stream_id for record in page.records] for page in pages] == [["cem", "dan"], ["dan"], []]
    assert not caplog.records


async def book(journal, stream_id, tag, count=1):
    for _ in range(count):
        await journal.event_stream(stream_id, UntypedEvent).persist(UntypedEvent("Booked", 1), tags=tag)


async def position_before_restore(folder):
    """Return a pickled position whose last match is in the backup that becomes `restored.db`."""
    async with Journal.open(folder / "shop.db") as journal:
        await book(journal, "ada", "seat")
        await back_up(str(folder / "shop.db"), folder / "monday")
        await book(journal, "news", "news", 4)
        position = (await journal.read(Query(tags="seat"), event_type=UntypedEvent)).position
    await restore(folder / "monday", str(folder / "restored.db"))
    return pickle.loads(pickle.dumps(position))


@pytest.mark.anyio
async def test_a_removal_hides_no_stored_event_from_a_position(tmp_path):
    changed = Condition(Query(tags="seat"), after=await position_before_restore(tmp_path))
    async with Journal.open(tmp_path / "restored.db") as journal:
        await book(journal, "ben", "seat", 2)
        await book(journal, "news", "news", 4)
        await journal.delete_events(stream_id="ben")
        with pytest.raises(ConditionFailedError):
            await journal.event_stream("cem", UntypedEvent).persist(UntypedEvent("Booked", 1), unless=changed)


@pytest.mark.anyio
@pytest.mark.parametrize("method", ["records", "live_records"])
async def test_records_after_a_position_notice_a_restore(tmp_path, method, caplog):
    async def first_after(name, **selection):
        async with Journal.open(tmp_path / name) as journal:
            await book(journal, "ben", "seat", 5)
            return (await getattr(journal, method)(position, event_type=UntypedEvent, **selection).run_first()).position

    position = await position_before_restore(tmp_path)
    with pytest.raises(ValueError, match="from before a restore"):
        await first_after("restored.db", tags="seat")
    assert (await first_after("shop.db", tags="seat"), caplog.text) == (6, "")
    assert await first_after("restored.db") == 6
    assert not caplog.messages
