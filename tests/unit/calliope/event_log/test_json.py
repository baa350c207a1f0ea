"""JSON from other programs: one object per line, arrays, and objects over several lines."""

import json

import pytest

from calliope.event_log import read_json_lines
from calliope.event_log.reading import text
from tests.unit.calliope.event_log.rows import COLUMNS, error_of, events, file

OBJECTS = [
    {"order": "a", "activity": "Paid", "time": "2026-03-02T09:15:00", "amount": 10.5, "note": 'ü "]" {'},
    {"order": "b", "activity": "Paid", "time": "2026-03-13T09:15:00", "parts": [[1], {"x": None}]},
]
EVENTS = [
    ("a", "Paid", "2026-03-02T09:15:00", {"amount": 10.5, "note": 'ü "]" {'}),
    ("b", "Paid", "2026-03-13T09:15:00", {"parts": [[1], {"x": None}]}),
]
INDENTED = json.dumps(OBJECTS, indent=2, ensure_ascii=False)

VARIANTS: dict[str, str | bytes] = {
    "lines": "\n".join(map(json.dumps, OBJECTS)),
    "an array on one line": json.dumps(OBJECTS),
    "an indented array": INDENTED,
    "an array with an object a line": "[\n" + ",\n".join(map(json.dumps, OBJECTS)) + "\n]\n",
    "a comma behind the last object": json.dumps(OBJECTS)[:-1] + ",]",
    "UTF-16, as PowerShell saves it": INDENTED.replace("\n", "\r\n").encode("utf-16"),
    "a byte-order mark": INDENTED.encode("utf-8-sig"),
    "indented objects without an array": "\n".join(json.dumps(each, indent=2) for each in OBJECTS),
    "an array in an object": json.dumps({"events": OBJECTS}),
    "an array among other values": json.dumps(
        {"pad": "x" * 81, "count": 123456.789, "links": [{"rel": "next"}], "data": {"items": OBJECTS}, "ok": True},
        indent=1,
    ),
    "months first": json.dumps(OBJECTS).replace("2026-03-02T", "3/2/2026 ").replace("2026-03-13T", "3/13/2026 "),
}


@pytest.mark.parametrize("piece", [100, 64 * 1024])
@pytest.mark.parametrize("name", VARIANTS)
def test_a_variant_gives_the_same_events(name: str, piece: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text, "PIECE_BYTES", piece)
    assert events(read_json_lines(file(VARIANTS[name]), COLUMNS)) == EVENTS


@pytest.mark.parametrize(
    ("damaged", "line", "reason"),
    [
        (INDENTED[:-1], INDENTED.count("\n") + 1, "ends before the end of its array"),
        (INDENTED.replace("10.5", "nan"), 2, "is not valid JSON"),
        (INDENTED + "[]", INDENTED.count("\n") + 1, "there is text after the end"),
        (json.dumps({"new": OBJECTS, "old": OBJECTS}), 1, "there are events in 'new' and in 'old'"),
        (json.dumps({"events": OBJECTS})[:-1], 1, "the file is cut off"),
        (json.dumps({"events": [*OBJECTS, {"total": 2}]}), 1, "has no 'order'"),
        ('{"a": NaN, "b": 1e999}', 1, "1e999 is out of range"),
        ("[1, 2]", 1, "is not a JSON object: '1'"),
        ("<html>", 1, "it begins '<html>'"),
    ],
)
def test_a_damaged_array_is_an_error_with_its_line(damaged: str, line: int, reason: str) -> None:
    error = error_of(read_json_lines(file(damaged), COLUMNS))
    assert error.line == line
    assert reason in error.reason


def test_seconds_since_1970_must_be_stated() -> None:
    log = json.dumps({"order": "a", "activity": "Paid", "time": 1772442900})
    assert error_of(read_json_lines(file(log), COLUMNS)).option == "time_format"
    (event,) = events(read_json_lines(file(log), COLUMNS, time_format="unix"))
    assert event[2] == "2026-03-02T09:15:00+00:00"


@pytest.mark.parametrize("around", ["{}", "[{}]", '{{"events": [{}]}}'])
def test_nan_and_infinity_are_read_as_python_writes_them(around: str) -> None:
    log = around.format(json.dumps({**OBJECTS[1], "parts": [float("nan"), float("-inf"), "NaN"]}))
    ((*_, data),) = events(read_json_lines(file(log), COLUMNS))
    assert repr(data) == "{'parts': [nan, -inf, 'NaN']}"


def test_an_event_that_contains_events_is_one_event() -> None:
    log = json.dumps({"parts": OBJECTS, "order": "c", "activity": "Merged", "time": "2026-03-14"})
    assert events(read_json_lines(file(log), COLUMNS)) == [("c", "Merged", "2026-03-14", {"parts": OBJECTS})]
