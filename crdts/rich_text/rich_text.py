"""Text with formatting: the runs of a `Text`, and beside them marks, whose rules are in `crdts.rich_text.spans`.

Marks name characters, but the characters know nothing of marks. So the text merges exactly as a plain one does.
It is a type of its own, because one mark on a plain `Text` would make that unreadable for nodes without marks.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from itertools import groupby
from typing import Any, ClassVar, Self

from crdts.causality.operation import Operation
from crdts.causality.packed_dots import Decoder, Encoder, Join, Seen, Stable
from crdts.causality.stamps import Stamp, argument_of, joined, next_time, seen_by, stamps_in
from crdts.causality.wire import expect
from crdts.elements import thaw
from crdts.elements.collecting import check_index
from crdts.elements.copies import lent_rows, same
from crdts.rich_text import codec
from crdts.rich_text.deltas import Attributes, Delta, delta_between, extend, frozen, steps_of
from crdts.rich_text.phrases import replaced_places
from crdts.rich_text.spans import Mark, Spans, Winners
from crdts.rich_text.tidying import unneeded_beside, useless_marks
from crdts.sequences.runs.arguments import tidying
from crdts.sequences.runs.cursor import Element, portable
from crdts.sequences.text import Text
from crdts.support.shortening import shortened

Format = dict[str, tuple[Any, bool]]
"""For each name its stored value, and whether it grows."""

UNMARKED = (None, True)
"""In a `Format`: the name has no value."""


class RichText(Text, type_name="crdts.RichText"):  # no class has this name, so applications keep their own `RichText`
    """A `Text` whose characters have attributes, such as bold or a link. Its value is a delta; `str` gives the text.

    Deltas have the form of Quill's, without embeds; their counts are code points.

    Attributes with different names are independent. Where replicas concurrently give one name different values, the
    later one wins. Text that is inserted into a range gets its attributes, also if they are set concurrently. At the
    end of the range it gets those that grow. Text that `set` puts in place of other text gets the attributes of that.

    Litt, Lim, Kleppmann and van Hardenberg, "Peritext: A CRDT for Collaborative Rich Text Editing" (2022).
    """

    __slots__ = ("_highest", "_known_spans", "_marks", "_wanted")

    _lends: ClassVar = True
    _actions: ClassVar = {**Text._actions, "mark": codec.check_marking, "tidy": codec.check_waste}  # noqa: SLF001 - its own base

    def _bottom(self) -> None:
        super()._bottom()
        self._wanted: Format | None = None  # what insertions get instead of the format of their neighbours
        self._restart({})

    @property
    def value(self) -> Delta:  # type: ignore[override]
        """The pieces of the text, such as `{"insert": "Hi", "attributes": {"bold": True}}`."""
        return lent_rows(self, self._delta(), has_parts=False)

    def attributes_at(self, index: int) -> dict[str, Any]:
        """Return the attributes of the character at an index; IndexError if there is none."""
        check_index(index, len(self) - 1, "read at")
        return _attributes_of(self._format_at(index))

    def mark(self, start: int, stop: int, name: str, value: Any = True, *, grows: bool = True) -> Operation:  # noqa: FBT002 - a value
        """Give the characters from `start` to before `stop` an attribute, or with the value None take it away.

        Args:
            start: The index of the first character.
            stop: The index after the last one.
            name: The attribute. Give comments that may overlap a name each, such as "comment:17".
            value: What an `LWWRegister` can hold.
            grows: Whether text that is typed at its end gets it too, as for bold. Pass False for a link or a comment.

        Raises:
            IndexError: The range is empty or not within the text; nothing has changed.
            TypeError, ValueError: The name or value cannot be stored.
        """
        check_index(stop, len(self), "mark up to")
        check_index(start, stop - 1, "mark from")
        [(name, stored)] = frozen({name: value}).items()
        return self._mark(start, stop, {name: (stored, bool(grows))})

    def apply_delta(self, delta: Iterable[Attributes], *, fixed: Collection[str] = ("link",)) -> list[Operation]:
        """Make the changes of a delta, and return the operations. Inserted text gets exactly the given attributes.

        Args:
            delta: Steps such as `{"retain": 5}`, `{"insert": "Hi", "attributes": {"bold": True}}` and `{"delete": 2}`.
                The attributes of a "retain" are set, or with the value None taken away.
            fixed: The attributes that do not grow; see `mark`. Nor do those of a step that ends with a line break.

        Raises:
            IndexError, TypeError, ValueError: The delta does not fit the text or is invalid; nothing has changed.
        """
        if isinstance(fixed, str) or not isinstance(fixed, Collection):
            raise TypeError(f"`fixed` is a collection of names, such as ['link'], not {shortened(fixed, 100)}")
        operations, index = [], 0
        for kind, amount, attributes in steps_of(delta, len(self)):
            if kind == "delete":
                operations.append(self.delete(index, amount))
                continue
            count = len(amount) if kind == "insert" else amount
            last = amount[-1] if kind == "insert" else self._runs.content_at(index + count - 1)
            wanted = {name: (value, name not in fixed and last != "\n") for name, value in attributes.items()}
            if kind == "insert":
                with self._inserting_as(wanted):
                    operations.append(self.insert(index, amount))
            elif wanted:
                operations.append(self._mark(index, index + count, wanted))
            index += count
        return operations

    def delta_since(self, earlier: Delta) -> Delta:
        """Return the delta that turns an earlier `value` into the present one, for an editor that shows the former.

        Raises:
            TypeError: `earlier` is not a list of insertions.
        """
        return delta_between(earlier, self._delta())

    def _delta(self) -> Delta:
        text = str(self)
        delta: Delta = []
        for start, stop, each in self._formats():
            extend(delta, "insert", text[start:stop], _attributes_of(each))
        return delta

    def _restart(self, marks: dict[Stamp, Mark]) -> None:
        self._marks, self._highest = marks, max(marks, default=(0,))[0]
        self._known_spans: Spans | None = None

    @property
    def _spans(self) -> Spans:
        if self._known_spans is None:
            self._known_spans = Spans.of(self._runs, self._marks)
        return self._known_spans

    def _format(self, winners: Winners) -> Format:
        marks = map(self._marks.__getitem__, winners.values())
        return {mark.name: (mark.value, mark.grows) for mark in marks if mark.value is not None}

    def _format_at(self, index: int) -> Format:
        return self._format(self._spans.at(index))

    def _formats(self) -> Iterator[tuple[int, int, Format]]:
        """Yield the ranges of the text with their formats."""
        return ((start, stop, self._format(winners)) for start, stop, winners in self._spans)

    @contextmanager
    def _inserting_as(self, wanted: Format) -> Iterator[None]:
        """Give a format to what the methods of `Text` insert during a block."""
        self._wanted = wanted
        try:
            yield
        finally:
            self._wanted = None

    def _replace(self, start: int, stop: int, text: str) -> list[Operation]:
        """Replace a phrase. Each new word gets the format of the old word in its place."""
        operations, index = [], start
        for piece, wanted in self._formatted_like(start, stop, text):
            with self._inserting_as(wanted):  # each piece follows the one before, so the phrase stays together
                operations.append(self._insert(index, piece, hangs_right=False if index == start else None))
            index += len(piece)
        return [*operations, self._delete(index, stop - start)]

    def _formatted_like(self, start: int, stop: int, text: str) -> list[tuple[str, Format]]:
        """Divide a text that replaces a range into pieces, each with its format."""
        if self._spans.span_at(start)[1] >= stop:  # the whole range has one format
            return [(text, self._format_at(start))] if text else []
        old = "".join(map(self._runs.content_at, range(start, stop)))
        groups = groupby(replaced_places(old, text), key=lambda pair: self._format_at(start + pair[1]))
        return [("".join(piece for piece, _ in pairs), wanted) for wanted, pairs in groups]

    def _insert(self, index: int, content: Any, *, hangs_right: bool | None = None) -> Operation:
        """Insert text, with marks where its place would give it another format than the visible neighbours do.

        Its place can be within marks on deleted text. It relies only on marks that win at a neighbour too, because
        a concurrent `tidy` may forget the others.
        """
        wanted = self._wanted
        if not (self._marks or wanted):
            return super()._insert(index, content, hangs_right=hangs_right)
        spans = self._spans
        left, stop = spans.span_at(index - 1) if index else ({}, 0)
        if wanted is None and index < stop:  # most key presses: no anchor is between the two neighbours
            return super()._insert(index, content, hangs_right=hangs_right)
        right = spans.at(index)
        operation = self._clock.draft(self.type_name)
        _, inserted = self._put(index, content, operation, hangs_right=hangs_right)
        found = spans.at(index)
        if wanted is None:
            wanted = _between(self._format(left), self._format(right))
        fixes = {name: each for name, each in wanted.items() if name in found or each[0] is not None}
        for name, stamp in found.items():
            is_reliable = stamp in (left.get(name), right.get(name))
            if same(self._marks[stamp].value, fixes.setdefault(name, UNMARKED)[0]) and is_reliable:
                del fixes[name]
        if fixes:
            return self._mark(index, index + len(content), fixes, inserted)
        self._clock.finish(operation, "insert", inserted)
        return operation

    def _mark(self, start: int, stop: int, wanted: Format, inserted: Any = None) -> Operation:
        """Prepare marks. `inserted` is the argument of an insertion that has just taken effect as their first part."""
        operation, runs = self._clock.draft(self.type_name), self._runs

        def element(index: int) -> Element:
            return portable(runs.element_at(index), runs.replica_ids)

        time, now, marks = self._highest, self._now, []
        for name in sorted(wanted):
            value, grows = wanted[name]
            last = stop if grows else stop - 1
            mark = Mark(name, value, element(start), element(last) if last < len(runs) else None, grows)
            time = next_time(time, now)  # the marks of one operation differ only by their times
            marks.append(codec.plain_mark(time, mark, operation.replica_id))
        self._add_marks(marks, operation)
        self._clock.finish(operation, "mark", (inserted, *marks))
        return operation

    def _add_marks(self, marks: Iterable[Any], operation: Operation) -> None:
        for plain in marks:
            stamp, mark = codec.mark_in(plain, operation)
            dots = [element[:2] for element in (mark.first, mark.end) if element is not None]
            if stamp in self._marks or not all(operation.saw(*dot) for dot in dots):
                continue  # only a forged operation has such a mark; a state with it would not read back
            for writer, _ in dots:
                self._clock.table.index(writer)  # the encoder must know the writer, even if its text is forgotten
            self._marks[stamp], self._highest = mark, max(self._highest, stamp[0])
            if self._known_spans is not None:
                self._known_spans.add(stamp, mark)

    def _effect(self, action: str, argument: Any, operation: Operation) -> None:
        if action != "mark":
            super()._effect(action, argument, operation)
            return
        if argument[0] is not None:
            self._take_in(argument[0], operation)
        self._add_marks(argument[1:], operation)

    def _drop_marks(self, stamps: Iterable[Stamp], operation: Operation) -> None:
        gone = seen_by(operation, stamps)
        self._restart({stamp: mark for stamp, mark in self._marks.items() if stamp not in gone})

    def _delete_seen(self, operation: Operation) -> None:
        super()._delete_seen(operation)
        self._drop_marks(self._marks, operation)

    def _reset(self, operation: Operation) -> None:
        super()._reset(operation)
        self._drop_marks(self._marks, operation)

    def _join(self, other: Self, join: Join) -> None:
        super()._join(other, join)
        if join.is_copy and other._marks:  # finding the spans again would take far longer than copying them
            self._restart(other._marks.copy())
            self._known_spans = other._spans.copy_for(self._runs)
        else:
            self._restart(joined(self._marks, other._marks, join, self._clock.table))

    def _fold(self, stable: Stable) -> bool:
        return False  # it would forget deleted characters that have anchors

    def _waste(self, covers: Seen, most: int) -> tuple[Any, ...]:
        pack = self._clock.table.pack_dot
        stamps = useless_marks(self._runs, self._marks, covers, lambda stamp: covers(pack(*stamp[1:])))[:most]
        kept = (self._marks[stamp] for stamp in self._marks.keys() - set(stamps))
        ranges = tidying(*unneeded_beside(self._runs, kept, covers, most), self._runs.replica_ids)
        return (argument_of(stamps), ranges) if stamps or ranges else ()

    def _tidy(self, argument: Any, operation: Operation) -> None:
        stamps, ranges = argument or ((), ())
        super()._tidy(ranges, operation)
        self._drop_marks(stamps_in(stamps), operation)

    def _dump(self, encoder: Encoder) -> Any:
        return super()._dump(encoder), *codec.dump_marks(self._marks, self._clock.table, encoder)

    def _load(self, plain: Any, decoder: Decoder) -> None:
        expect(type(plain) is tuple and len(plain) == 5, "runs and marks")
        super()._load(plain[0], decoder)
        self._restart(codec.load_marks(plain[1:], self._clock.table, decoder))

    @classmethod
    def _renumbered(cls, action: str, argument: Any, renumber: Callable[[int], int]) -> Any:
        if action == "tidy":
            return ()  # it names marks by old counters; another `tidy` will come
        if action == "mark":
            return codec.renumbered_marking(argument, renumber)
        return super()._renumbered(action, argument, renumber)

    def _adopt_action(self, action: str, argument: Any, operation: Operation, renumber: Callable[[int], int]) -> Any:
        if action != "mark":
            return super()._adopt_action(action, argument, operation, renumber)
        inserted, *marks = self._renumbered(action, argument, renumber)
        argument = (inserted and self._hung_on_visible(inserted, operation, renumber), *marks)
        self._run(action, argument, operation)
        return argument


def _attributes_of(stored: Format) -> dict[str, Any]:
    return {name: thaw(stored[name][0]) for name in sorted(stored)}


def _between(left: Format, right: Format) -> Format:
    """Return the format of text between two characters: what grows from the left one, and what both have."""
    return {name: each for name, each in left.items() if each[1] or same(each[0], right.get(name, UNMARKED)[0])}
