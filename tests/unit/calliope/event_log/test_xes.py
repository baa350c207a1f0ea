import pytest

from calliope.event_log import columns_of, read_xes
from calliope.event_log.reading.text import LINE_BYTES_MAX
from tests.unit.calliope.event_log.rows import error_of, events, file

LOG = """\
<?xml version="1.0" encoding="UTF-8"?>
<log xes.version="1.0" xmlns="http://www.xes-standard.org/">
  <extension name="Concept" prefix="concept" uri="http://www.xes-standard.org/concept.xesext"/>
  <global scope="event"><string key="concept:name" value="none"/></global>
  <string key="concept:name" value="the log"/>
  <trace>
    <string key="concept:name" value="A-1"/>
    <string key="channel" value="Internet"/>
    <event>
      <string key="concept:name" value="Created"/>
      <date key="time:timestamp" value="2026-03-02T09:15:00.000+01:00"/>
      <float key="amount" value="10.5"/> <int key="items" value="3"/> <boolean key="gift" value="true"/>
      <float key="discount" value="NaN"/>
      <list key="parts"><values><string key="part" value="a"/><string key="part" value="b"/></values></list>
      <string key="by" value="Müller"><string key="role" value="clerk"/></string>
    </event>
    <event>
      <string key="concept:name" value="Paid"/>
      <date key="time:timestamp" value="2026-03-02T10:00:00+01:00"/>
    </event>
  </trace>
</log>
"""
COLUMNS = columns_of("xes", None, None, None)

EVENTS = [
    (
        "A-1",
        "Created",
        "2026-03-02T09:15:00+01:00",
        {
            "case:channel": "Internet",
            "amount": 10.5,
            "items": 3,
            "gift": True,
            "parts": [{"part": "a"}, {"part": "b"}],
            "by": {"value": "Müller", "attributes": {"role": "clerk"}},
        },
    ),
    ("A-1", "Paid", "2026-03-02T10:00:00+01:00", {"case:channel": "Internet"}),
]


def test_events_have_their_own_attributes_and_those_of_their_trace() -> None:
    rows = list(read_xes(file(LOG), COLUMNS))
    assert events(rows) == EVENTS
    assert [row.line for row in rows] == [9, 17]


def test_a_declared_code_page_is_followed() -> None:
    log = LOG.replace("UTF-8", "windows-1252").encode("cp1252")
    assert events(read_xes(file(log), COLUMNS)) == EVENTS


PARTS = '<string key="part" value="a"/><string key="part" value="b"/>'


def test_a_list_may_hold_its_items_directly() -> None:
    assert events(read_xes(file(LOG.replace(f"<values>{PARTS}</values>", PARTS)), COLUMNS)) == EVENTS


@pytest.mark.parametrize(
    ("attribute", "expected"),
    [
        ('<long key="x" value="7"/>', "7"),
        (
            '<list key="x"><int key="a" value="1"/><values><int key="b" value="2"/></values></list>',
            {"value": [{"b": 2}], "attributes": {"a": 1}},
        ),
    ],
)
def test_no_attribute_is_lost(attribute: str, expected: object) -> None:
    *_, data = events(read_xes(file(LOG.replace('value="Paid"/>', f'value="Paid"/>{attribute}')), COLUMNS))[1]
    assert data == {"case:channel": "Internet", "x": expected}


BAD = {
    "an unknown encoding": (LOG.replace("UTF-8", "ANSI"), 1, "save it as UTF-8"),
    "entities": ('<!DOCTYPE log [<!ENTITY a "aaaaaaaa">]><log/>', 1, "declares a document type"),
    "another document": ("<html/>", 1, "is not XES: its first element is 'html'"),
    "no XML": ("order,activity\n", 1, "is not valid XML"),
    "nothing": ("", 1, "is not valid XML"),
    "a file that is cut off": (LOG[: LOG.index("</trace>")], 21, "is not valid XML"),
    "an invalid number": (LOG.replace('"3"', '"three"'), 12, "has the value 'three', which is not of type int"),
    "a key that comes twice": (LOG.replace('"items"', '"amount"'), 12, "has the attribute 'amount' twice"),
    "an event without a trace": ("<log><event/></log>", 1, "has no 'case:concept:name'"),
    "an endless event": (
        f'<log><trace><string key="a" value="{"x" * (LINE_BYTES_MAX + 100_000)}',
        1,
        "is in an element",
    ),
    "endless nesting": ("<log>" + "<list>" * 100, 1, "has more than 64 elements within one another"),
}


@pytest.mark.parametrize("name", BAD)
def test_a_bad_document_is_refused_by_its_line(name: str) -> None:
    text, line, reason = BAD[name]
    error = error_of(read_xes(file(text), COLUMNS))
    assert reason in error.reason
    assert error.line == line
