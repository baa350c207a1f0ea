"""Limits apply while reading: a file or a request far beyond a limit is refused before it fills the memory."""

import io
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain, count, repeat

import pytest

from calliope import EventEncodingError, Journal, UntypedEvent
from calliope.event_log import EventLogError, columns_of, reader_of
from calliope.event_log.reading import xlsx_archive
from tests.unit.calliope.event_log.rows import error_of, events, file
from tests.unit.calliope.event_log.workbooks import HEADER, ROW, SHEET, edited, read, workbook
from tests.unit.calliope.event_log.xes_log import EVENTS, LOG

pytestmark = pytest.mark.slow

MEGABYTE = 1_000_000
LONG = b"a" * 20_000


@contextmanager
def at_most(megabytes):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < megabytes * MEGABYTE
    finally:
        tracemalloc.stop()


class Endless(io.RawIOBase):
    """A pipe that fails the test if a reader takes 100 MB of it."""

    def __init__(self, start, pieces):
        self._pieces, self._size = chain([start + next(pieces)], pieces), 0

    def read(self, size=-1):
        piece = next(self._pieces)
        self._size += len(piece)
        assert self._size < 100 * MEGABYTE
        return piece


ENDLESS = {
    "a CSV row": ("csv", b"stream,type,time\n", repeat(b'"' + LONG + b'\n",')),
    "a TSV row": ("tsv", b"stream\ttype\ttime\n", repeat(b'"' + LONG + b'\n"\t')),
    "long lines before a header": ("csv", b"", repeat(LONG * 50 + b"\n")),
    "a JSON line": ("jsonl", b'{"a": "', repeat(LONG)),
    "an event in a wrapped list": ("json", b'{"events": [{"a": "', repeat(LONG)),
    "a msgpack array": ("msgpack", b"\xdd\x00\x0f\x00\x00", repeat(b"\xda\x4e\x20" + LONG)),
    "a msgpack text": ("msgpack", b"\xdb\x7f\x00\x00\x00", repeat(LONG)),
    "a XES event": ("xes", b"<log><trace><event>", (b'<string key="%d" value="%s"/>' % (n, LONG) for n in count())),
    "events within events": ("xes", b"<log>", repeat(b'<event><string key="a" value="%s"/>' % (LONG * 50))),
    "XML names": ("xes", b"<log>", (b"<a%d/>" % n for n in count())),
    "an XML comment": ("xes", b"<log><!--", repeat(LONG * 10)),
}


@pytest.mark.parametrize("name", ENDLESS)
def test_endless_input_is_refused_early(name):
    form, start, pieces = ENDLESS[name]
    with at_most(60), pytest.raises(EventLogError):
        list(reader_of(form)(Endless(start, pieces), columns_of(form, None, None, None)))


def test_the_attributes_of_a_trace_are_not_copied_ahead():
    log = b"<log><trace>" + b"".join(b'<int key="%d" value="1"/><event/>' % key for key in range(3_000))
    with at_most(10):
        assert "has no" in error_of(reader_of("xes")(file(log), columns_of("xes", None, None, None))).reason


def test_the_header_of_a_xes_log_is_not_kept():
    header = "".join(f'<int key="{"a" * 10_000}{number}" value="1"/>' for number in range(700))
    log = file(LOG.replace("<trace>", f'<int key="variants" value="700">{header}</int><trace>'))
    with at_most(2):
        assert events(reader_of("xes")(log, columns_of("xes", None, None, None))) == EVENTS


@pytest.mark.parametrize(
    ("part", "before", "repeated"),
    [
        (SHEET, b"</row></sheetData>", b"<c/>"),
        (SHEET, b"</sheetData>", b'<row ht="1"/>'),
        (SHEET, b"<sheetData>", b"<a/>"),
        ("xl/styles.xml", b"</fonts>", b"<font/>"),
    ],
)
def test_a_workbook_that_unpacks_to_too_much_is_refused(part, before, repeated, monkeypatch):
    monkeypatch.setattr(xlsx_archive, "KEPT_BYTES_MAX", 2 * MEGABYTE)
    content = edited(workbook(Log=[HEADER, ROW]), part, before, repeated * 500_000 + before)
    with at_most(10):
        assert "bytes of memory" in error_of(read(content)).reason


@pytest.mark.anyio
async def test_persist_stops_encoding_at_its_limits():
    photo = bytes(MEGABYTE // 2)
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("photos", UntypedEvent)
        with at_most(80), pytest.raises(ValueError, match="the events of one request may have at most"):
            await stream.persist([UntypedEvent("Photo", photo)] * 800)
        with at_most(10), pytest.raises(EventEncodingError, match="at most 786432 are allowed"):
            await stream.persist(UntypedEvent("Album", [photo] * 800))
        with at_most(10), pytest.raises(ValueError, match="at most 65536 are allowed"):
            await stream.persist(UntypedEvent("Album", {}), metadata={"photos": [photo] * 800})
        assert await journal.head() == 0


@dataclass
class Flat:
    text: str = ""
    data: bytes | None = None


@pytest.mark.anyio
@pytest.mark.parametrize(("field", "unit"), [("text", "a"), ("data", b"a")])
async def test_a_long_field_of_a_flat_class_is_not_copied(field, unit):
    event = Flat(**{field: unit * 30 * MEGABYTE})
    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("a", Flat)
        with at_most(10), pytest.raises(EventEncodingError, match="at most"):
            await stream.persist(event)
