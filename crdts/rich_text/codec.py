"""The plain forms of a `RichText`.

Its actions are those of a `Text`, with these differences:

    mark   an insertion or None, and then marks: a time, a name, a value, the two characters with the anchors, and
           whether it grows. A character is its counter, its offset and, unless it is that of the operation, its replica
    tidy   the stamps of marks, and what a `Text` would have; or nothing

A state has the runs of a `Text`, columns (`crdts.causality.columns`) for the times, dots and names of the marks, and a
row with the rest of each mark. There a character is its dot and its offset.
"""

from collections.abc import Callable, Mapping
from typing import Any

from crdts.causality.columns import dump_words, load_words
from crdts.causality.operation import Operation
from crdts.causality.packed_dots import Decoder, Encoder, ReplicaTable
from crdts.causality.stamps import Stamp, check_time, dump_stamps, load_stamps, stamps_in
from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import check_replica_id, expect
from crdts.elements import check_value
from crdts.rich_text.spans import Mark
from crdts.sequences.runs.arguments import check_tidying, renumbered_insertion
from crdts.sequences.runs.cursor import Element
from crdts.sequences.runs.run import OFFSET_MASK
from crdts.sequences.text import Text


def plain_mark(time: int, mark: Mark, writer: str) -> tuple[Any, ...]:
    """Return a mark as a part of the argument of a writer's operation."""

    def character(element: Element | None) -> tuple[Any, ...] | None:
        if element is None:
            return None
        return element[1:] if element[0] == writer else (*element[1:], element[0])

    return time, mark.name, mark.value, character(mark.first), character(mark.end), mark.grows


def mark_in(plain: Any, operation: Operation) -> tuple[Stamp, Mark]:
    """Read what `plain_mark` returned."""

    def element(character: Any) -> Element:
        return character[2] if len(character) == 3 else operation.replica_id, character[0], character[1]

    time, name, value, first, end, grows = plain
    mark = Mark(name, value, element(first), None if end is None else element(end), grows)
    return (time, operation.replica_id, operation.counter), mark


def renumbered_marking(argument: Any, renumber: Callable[[int], int]) -> tuple[Any, ...]:
    """Return the argument of "mark" with the counters of its own replica renumbered."""

    def character(plain: Any) -> Any:
        return (renumber(plain[0]), plain[1]) if plain is not None and len(plain) == 2 else plain

    inserted, *marks = argument
    marks = [(*head, character(first), character(end), grows) for *head, first, end, grows in marks]
    return None if inserted is None else renumbered_insertion(inserted, renumber), *marks


def check_marking(argument: Any) -> None:
    """Check the argument of "mark"."""
    expect(type(argument) is tuple and len(argument) > 0, "an insertion and marks")
    if argument[0] is not None:
        Text._check("insert", argument[0])  # noqa: SLF001 - the base of a `RichText`
    for plain in argument[1:]:
        expect(type(plain) is tuple and len(plain) == 6 and type(plain[1]) is str, "a time, a name and a mark")
        check_time(plain[0])
        _check_row(plain[2:])


def check_waste(argument: Any) -> None:
    """Check the argument of "tidy"."""
    expect(type(argument) is tuple and len(argument) in (0, 2), "stamps and ranges")
    if argument:
        stamps_in(argument[0])
        check_tidying(argument[1])


def _check_row(plain: Any) -> None:
    expect(type(plain) is tuple and len(plain) == 4 and type(plain[3]) is bool, "a mark")
    check_value(plain[0])
    _check_character(plain[1])
    if plain[2] is not None:
        _check_character(plain[2])


def _check_character(plain: Any) -> None:
    expect(type(plain) is tuple and len(plain) in (2, 3) and type(plain[0]) is type(plain[1]) is int, "a character")
    expect(0 < plain[0] <= COUNTER_MAX and 0 <= plain[1] <= OFFSET_MASK, "a character")
    for replica_id in plain[2:]:
        check_replica_id(replica_id)


def dump_marks(marks: Mapping[Stamp, Mark], table: ReplicaTable, encoder: Encoder) -> tuple[Any, ...]:
    """Return the four parts of a state that have the marks."""

    def character(element: Element | None) -> Any:
        return None if element is None else (encoder.dots(table.pack_dot(*element[:2])), element[2])

    stamps = sorted(marks)
    ordered = [marks[stamp] for stamp in stamps]
    rows = tuple([(mark.value, character(mark.first), character(mark.end), mark.grows) for mark in ordered])
    return *dump_stamps(stamps, table, encoder), dump_words([mark.name for mark in ordered], {}), rows


def load_marks(plain: tuple[Any, ...], table: ReplicaTable, decoder: Decoder) -> dict[Stamp, Mark]:
    """Load and check what `dump_marks` returned."""

    def element(character: Any) -> Element:
        expect(len(character) == 2, "a dot and an offset")
        return *table.unpack(decoder.dot(character[0])), character[1]

    stamps, names, rows = load_stamps(plain[0], plain[1], table, decoder), load_words(plain[2], str, []), plain[3]
    expect(type(rows) is tuple and len(stamps) == len(names) == len(rows), "a stamp and a name for each mark")
    marks = {}
    for stamp, name, row in zip(stamps, names, rows, strict=True):
        _check_row(row)
        value, first, end, grows = row
        marks[stamp] = Mark(name, value, element(first), None if end is None else element(end), grows)
    return marks
