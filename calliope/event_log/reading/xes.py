"""Read XES (IEEE 1849), the standard XML format of event logs.

A log has traces, and a trace has events. The fields of an event are its own attributes, and the attributes of its
trace with "case:" before the key. Process mining tools flatten such logs in the same way. Nested attributes become
objects.

XML can define entities that expand to gigabytes, or that include files of this machine. XES needs none, so a document
type declaration is rejected before any of it is used. Memory use is limited by one event and the attributes of its
trace. The attributes that describe the whole log are not kept, so they can have any size.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, BinaryIO
from xml.parsers import expat

from calliope.event_log.columns import Columns, LogRow, row_from
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.text import LINE_BYTES_MAX, PIECE_BYTES
from calliope.event_log.reading.times import TimeReader

OF_TRACE = "case:"
"""The prefix for the keys of a trace's attributes."""

DEPTH_MAX = 64
"""The maximum nesting depth of elements."""

NAMES_LENGTH_MAX = 10_000
"""The total length of the different names of elements and XML attributes. The parser keeps each of them."""

ELEMENT_BYTES = 16
"""What an element counts towards the size of an event, besides its key and its value."""

_TRUTHS = {"true": True, "1": True, "false": False, "0": False}

_VALUES: dict[str, Callable[[str], Any]] = {
    "string": str,
    "id": str,
    "date": str,
    "int": int,
    "float": float,
    "boolean": lambda text: _TRUTHS[text.lower()],
}
"""Converts the value of an attribute, by the name of its element."""


def read_xes(file: BinaryIO, columns: Columns, *, time_format: str | None = None) -> Iterator[LogRow]:
    """Yield the events of a XES file, trace by trace.

    Raises:
        EventLogError: as `LogReader`.
    """
    read_time = TimeReader(time_format)
    document = _Document()
    data = None
    while data != b"":
        data = file.read(PIECE_BYTES)
        problem = document.feed(data)
        for line, fields in document.taken():
            yield row_from(line, fields, columns, read_time)
        if problem is not None:
            raise problem


@dataclass
class _Element:
    """An element that has not ended yet, with its attributes so far."""

    name: str
    key: str = ""
    value: Any = None
    line: int = 0
    size_before: int = 0
    fields: dict[str, Any] = field(default_factory=dict)
    items: list[dict[str, Any]] = field(default_factory=list)
    values: list[dict[str, Any]] | None = None  # of a list: the items of its element `values`, if it has one


class _Document:
    """Collects the events of a document that arrives in pieces."""

    def __init__(self) -> None:
        self._parser = expat.ParserCreate()
        self._parser.StartElementHandler = self._start
        self._parser.EndElementHandler = self._end
        self._parser.StartDoctypeDeclHandler = self._refuse_declaration
        self._open: list[_Element] = []
        self._found: list[tuple[int, dict[str, Any], int, dict[str, Any]]] = []
        self._unfinished = self._size = self._names = 0
        self._traces_and_events = 0  # among the open elements

    def feed(self, data: bytes) -> EventLogError | None:
        """Parse a piece of the document; an empty piece ends it. Return the error in the document, if any."""
        self._unfinished += len(data)
        try:
            self._parser.Parse(data, not data)
            self._check_size(self._unfinished)
        except EventLogError as error:
            return error
        except expat.ExpatError as error:
            return EventLogError(error.lineno, f"is not valid XML: {expat.errors.messages[error.code]}")
        except (LookupError, ValueError) as error:  # expat reads Unicode and code pages with one byte a letter
            return self._problem(f"declares an encoding that cannot be read ({error}); save it as UTF-8")
        return None

    def taken(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the events found since the last call, each with the line where it begins."""
        found, self._found = self._found, []
        for line, trace, count, own in found:  # only now, because one piece can have thousands of events
            yield line, {f"{OF_TRACE}{key}": value for key, value in islice(trace.items(), count)} | own

    def _start(self, tag: str, attributes: dict[str, str]) -> None:
        name = tag.rpartition(":")[2]
        if not self._open and name != "log":
            raise self._problem(f"is not XES: its first element is {name!r}, not 'log'")
        if len(self._open) == DEPTH_MAX:
            raise self._problem(f"has more than {DEPTH_MAX} elements within one another")
        self._check_names()
        self._unfinished = 0
        self._traces_and_events += name in ("trace", "event")
        if not self._traces_and_events:
            self._open.append(_Element(name))
            return
        value = attributes.get("value")  # a type that the standard does not define stays text
        key, size_before = attributes.get("key", ""), self._size
        self._size += ELEMENT_BYTES + len(key) + len(value or "")
        self._check_size(self._size)
        if name in _VALUES:
            text = attributes.get("value", "")
            try:
                value = _VALUES[name](text.strip() if name != "string" else text)
            except KeyError, ValueError:
                raise self._problem(f"has the value {text!r:.100}, which is not of type {name}") from None
        self._open.append(_Element(name, key, value, self._parser.CurrentLineNumber, size_before))

    def _end(self, _: str) -> None:
        element = self._open.pop()
        if not self._traces_and_events:
            return
        parent = self._open[-1]
        if element.name in ("trace", "event"):
            self._traces_and_events -= 1
            self._size = element.size_before
        if element.name == "event":
            trace = parent.fields if parent.name == "trace" else {}
            self._found.append((element.line, trace, len(trace), element.fields))
        elif element.name == "values":
            parent.values = element.items
        elif element.name != "trace" and (element.value is not None or element.name in ("list", "container")):
            self._add(parent, element)

    def _add(self, parent: _Element, element: _Element) -> None:
        value = element.value
        if element.name == "list" and element.values is None:  # before IEEE 1849, a list had no element `values`
            value = element.items
        elif element.name == "list":
            own = {key: each for item in element.items for key, each in item.items()}
            value = {"value": element.values, "attributes": own} if own else element.values
        elif element.name == "container":
            value = element.fields
        elif element.fields:
            value = {"value": value, "attributes": element.fields}
        if parent.name in ("list", "values"):
            parent.items.append({element.key: value})
        elif element.key in parent.fields:
            raise self._problem(f"has the attribute {element.key!r} twice")
        elif value == value:
            parent.fields[element.key] = value

    def _refuse_declaration(self, *_: object) -> None:
        raise self._problem("declares a document type, which XES does not use and which is not safe to process")

    def _check_names(self) -> None:
        names = self._parser.intern
        if len(names) > self._names:
            self._names = len(names)
            if sum(map(len, names)) > NAMES_LENGTH_MAX:
                raise self._problem(f"is not XES: the names in its XML have more than {NAMES_LENGTH_MAX} letters")

    def _check_size(self, size: int) -> None:
        if size > LINE_BYTES_MAX:
            raise self._problem(f"is in an element longer than {LINE_BYTES_MAX} bytes")

    def _problem(self, reason: str) -> EventLogError:
        return EventLogError(self._parser.CurrentLineNumber, reason)
