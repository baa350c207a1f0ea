"""Split a JSON array or a sequence of JSON values into single values, while the text arrives in pieces."""

import json
import re
from collections.abc import Callable, Iterator

from calliope.event_log.problems import EventLogError
from calliope.event_log.reading.text import LINE_BYTES_MAX

WRAPPERS_MAX = 8
"""How many objects may be around a list of events."""

NUMBER_LENGTH_MAX = 64

_Path = tuple[str, ...]

_skip_blanks = re.compile(r"[ \t\r\n]*").match


class JsonDocument:
    """Yields the text of each value, with the line where it begins.

    Args:
        pieces: the text.

    Iteration raises `EventLogError` if the text is not valid JSON, ends too early, or has a value that is too long.
    """

    def __init__(self, pieces: Iterator[str]) -> None:
        self._pieces = pieces
        self._text = ""
        self._place = 0
        self._line = 1
        self._find_end = json.JSONDecoder().raw_decode

    def __iter__(self) -> Iterator[tuple[int, str]]:
        in_array = self._next() == "["
        if in_array:
            self._place += 1
        while self._next() not in ("", "]"):
            line = self._line
            yield line, self._value()
            if self._next() == ",":
                self._place += 1
        if in_array and self._next() == "":
            raise EventLogError(self._line, "ends before the end of its array: the file is cut off")
        self._place += 1
        if self._next():
            raise EventLogError(self._line, "is not valid JSON: there is text after the end of the array")

    def unwrapped(self, is_event: Callable[[str], bool]) -> Iterator[tuple[int, str]]:
        """Yield the elements of the list of events within one object, such as `{"count": 2, "events": […]}`.

        Args:
            is_event: returns whether the text of a value is an event.
        """
        first_path = None
        for path, line, text in self._lists((), is_event):
            first_path = first_path or path
            if path != first_path:
                names = " and in ".join([f"{'.'.join(each)!r:.100}" for each in (first_path, path)])
                raise EventLogError(line, f"begins a second list: there are events in {names}; keep only one")
            yield line, text
        if self._next():
            raise EventLogError(self._line, "has text after the end of the object with the list of events")

    def _lists(self, path: _Path, is_event: Callable[[str], bool]) -> Iterator[tuple[_Path, int, str]]:
        """Yield the events in the lists of the object that begins here, and skip its other values."""
        for _ in self._parts("{", "}"):
            if self._next() != '"':
                raise EventLogError(self._line, "is not valid JSON: a name in quotes is missing")
            inner = (*path, self._value()[1:-1][:100])
            self._expect(":")
            if self._next() == "{" and len(inner) < WRAPPERS_MAX:
                yield from self._lists(inner, is_event)
            elif self._next() == "[":
                has_events = None
                for _ in self._parts("[", "]"):
                    line, text = self._line, self._value()
                    has_events = is_event(text) if has_events is None else has_events
                    if has_events:
                        yield inner, line, text
                    elif is_event(text):
                        raise EventLogError(line, "has an event in a list that begins with something else")
            else:
                self._value()

    def _parts(self, opening: str, closing: str) -> Iterator[None]:
        """Stop at each part of the object or array that begins here; the caller reads the part."""
        self._expect(opening)
        while self._next() not in (closing, ""):
            yield
            if self._next() != closing:
                self._expect(",")
        self._expect(closing)

    def _expect(self, character: str) -> None:
        if (found := self._next()) != character:
            reason = f"{character!r} is expected, not {found!r}" if found else "the file is cut off"
            raise EventLogError(self._line, f"is not valid JSON: {reason}")
        self._place += 1

    def _next(self) -> str:
        """Return the next character that is not blank, or an empty string at the end."""
        while True:
            match = _skip_blanks(self._text, self._place)
            self._move(match.end() if match else self._place)
            if self._place < len(self._text):
                return self._text[self._place]
            if not self._read_on():
                return ""

    def _value(self) -> str:
        """Return the text of the value that begins here."""
        if self._next() not in '{["':  # a number that the end of a piece cuts is a number too
            while len(self._text) - self._place < NUMBER_LENGTH_MAX and self._read_on():
                pass
        while True:
            try:
                _, end = self._find_end(self._text, self._place)
            except (ValueError, RecursionError) as error:
                if len(self._text) - self._place > LINE_BYTES_MAX:
                    raise EventLogError(
                        self._line, f"is not valid JSON, or longer than {LINE_BYTES_MAX} bytes"
                    ) from error
                if not self._read_on():
                    raise EventLogError(self._line, f"is not valid JSON: {error}") from error
            else:
                text = self._text[self._place : end]
                self._move(end)
                return text

    def _move(self, place: int) -> None:
        self._line += self._text.count("\n", self._place, place)
        self._place = place

    def _read_on(self) -> bool:
        """Read at least as much text as is left, so that a long value is not searched again after every piece."""
        parts = [self._text[self._place :]]
        left, added = len(parts[0]), 0
        for piece in self._pieces:
            parts.append(piece)
            added += len(piece)
            if added and (added >= left or added + left > LINE_BYTES_MAX):
                break
        self._text, self._place = "".join(parts), 0
        return added > 0
