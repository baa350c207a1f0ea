import pytest

from calliope.event_log import columns_of, read_xes
from calliope.event_log.reading.text import LINE_BYTES_MAX
from tests.unit.calliope.event_log.rows import error_of, events, file
from tests.unit.calliope.event_log.xes_log import EVENTS, LOG

COLUMNS = columns_of("xes", None, None, None)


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
