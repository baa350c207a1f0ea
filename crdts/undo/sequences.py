"""Undo for texts and lists: delete what a step inserted, insert again what it deleted, and move items back.

A deleted element returns where its trace belongs (`crdts.runs.returning`), but always between the neighbours that it
had. The neighbours matter because `tidy` forgets traces.
"""
# ruff: noqa: SLF001 - this package is a part of the types

from bisect import bisect_left, insort
from collections.abc import Iterator
from itertools import accumulate, groupby
from typing import Any, Final, NamedTuple, Self

from crdts.runs.cursor import Element, portable
from crdts.runs.difference import one_edit_between
from crdts.runs.returning import tag_of
from crdts.runs.run import COUNTER_STEP
from crdts.sequence import RGA
from crdts.undo.names import Name, Path, Recording, Reverting
from crdts.undo.places import Places, Survey

EARLIER_RUNS_MAX: Final = 8
"""How many runs before a deletion a step remembers, in case that `tidy` forgets its trace and both neighbours."""


class Elements(NamedTuple):
    """A picture of a text or list.

    Attributes:
        runs: The shown elements, as the first identity, the step to the next one, and the contents.
        items: For each element that a move inserted, its item.
        is_list: Whether elements can move, so that items need names of their own.
    """

    runs: tuple[tuple[int, int, Any], ...]
    items: dict[int, int]
    is_list: bool

    @classmethod
    def of(cls, places: Places) -> Self:
        """Return the picture of a value."""
        sequence = places.sequence
        runs = [(run.start, run.step, run.content) for run in sequence._runs.runs() if run.visible]
        if not isinstance(sequence, RGA):
            return cls(tuple(runs), {}, is_list=False)
        if places.skipped():
            contents, steps = _contents(runs), _steps(runs)
            runs = [(element, steps[element], (contents[element],)) for element in places.shown()]
        return cls(tuple(runs), {element: moved.item for element, moved in sequence._moves.items()}, is_list=True)

    @property
    def is_empty(self) -> bool:
        """Whether no element is shown."""
        return not self.runs

    def item_name(self, element: int, path: Path, recording: Recording) -> Name:
        """Return the name of the item of an element."""
        item = portable(self.items.get(element, element), recording.table.replica_ids)
        return recording.name((*path, "items") if self.is_list else path, item)

    def change_to(self, after: Self, path: Path, recording: Recording) -> "Edits | None":
        """Return what was inserted, deleted and moved."""
        first, stop, changed = one_edit_between(self.runs, after.runs)
        start = max(first - 1, 0)  # one more run on each side has the neighbours
        old, steps = _contents(self.runs[start : stop + 1]), _steps(self.runs[start : stop + 1])
        new = _contents(after.runs[start : first + len(changed) + 1])
        inserted = {after.item_name(each, path, recording): each for each in new if each not in old}

        def name(element: int) -> Name:
            return recording.name(path, portable(element, recording.table.replica_ids))

        def gone(element: int) -> _Gone:
            item = self.item_name(element, path, recording)
            moved_to = inserted.pop(item, None)
            tag = tag_of(element, steps[element], recording.table.replica_ids)
            return _Gone(name(element), item, tag, old[element], None if moved_to is None else name(moved_to))

        starts = [0, *accumulate(len(run[2]) for run in self.runs[: stop + 1])]

        def earlier(index: int) -> list[tuple[Element, int, int]]:
            end, ids = bisect_left(starts, index), recording.table.replica_ids
            return [
                (portable(self.runs[at][0], ids), self.runs[at][1], min(starts[at + 1], index) - starts[at])
                for at in range(max(end - EARLIER_RUNS_MAX, 0), end)
            ]

        order, before = list(old), starts[start]
        gaps = [
            _Gap(
                name(order[begin - 1]) if begin else None,
                name(order[end]) if end < len(order) else None,
                earlier(before + begin),
                before + begin,
                [gone(each) for each in order[begin:end]],
            )
            for begin, end in _missing(order, new)
        ]
        return Edits(list(inserted), gaps) if inserted or gaps else None


class _Gone(NamedTuple):
    """An element that a step deleted; if the step moved its item, also the element that took its place."""

    element: Name
    item: Name
    tag: int
    content: Any
    moved_to: Name | None


class _Gap(NamedTuple):
    """Neighbouring elements that a step deleted.

    Attributes:
        left: The element before them; None at the start.
        right: The element after them; None at the end.
        earlier: The last runs before them, as the first element, the step to the next one, and the length.
        former_index: The index of the first one.
        elements: The elements.
    """

    left: Name | None
    right: Name | None
    earlier: list[tuple[Element, int, int]]
    former_index: int
    elements: list[_Gone]

    def pieces(self, survey: Survey, reverting: Reverting, missing: int) -> Iterator["_Piece"]:
        """Yield what returns, in order. `missing` is the number of elements in the gaps before this one."""
        length = len(survey.places.value)
        before = (0, False) if self.left is None else survey.find(reverting.piece(self.left))
        after = (length, False) if self.right is None else survey.find(reverting.piece(self.right))
        low, high = before and sum(before), after and after[0]
        index = None
        for _, pairs in groupby(enumerate(self.elements), lambda at: (at[1].tag - at[0], at[1].moved_to)):
            some = [gone for _, gone in pairs]
            source = None
            if some[0].moved_to is not None:
                found = survey.places.find(reverting.piece(some[0].moved_to))
                if not (found and found[1]):  # a later change has moved or deleted the item
                    continue
                source = found[0]
            indexes = []
            for found in survey.find_all([reverting.piece(gone.element) for gone in some]):
                # If another undo has brought an element back already, its second copy stays with the rest.
                own = None if found is None or (found[1] and index is not None) else found[0]
                wanted = next((each for each in (own, index, low, high) if each is not None), None)
                if wanted is None:
                    wanted = next(self._earlier_places(survey), self.former_index - missing)
                index = min(max(wanted, low or 0, index or 0), length if high is None else high)
                indexes.append(index)
            for place, placed in groupby(zip(indexes, some, strict=True), lambda pair: pair[0]):
                elements = [gone for _, gone in placed]
                yield _Piece(place, elements, source, *survey.hanging(reverting.piece(elements[0].element), place))

    def _earlier_places(self, survey: Survey) -> Iterator[int]:
        """Yield the index after each earlier element that is still known, the nearest first."""
        for (replica_id, counter, offset), step, length in reversed(self.earlier):
            for at in reversed(range(length)):
                element = (replica_id, counter + at, 0) if step == COUNTER_STEP else (replica_id, counter, offset + at)
                if found := survey.find(element):
                    yield sum(found)


class _Piece(NamedTuple):
    """Elements with consecutive tags that return at one place. Indexes are those before anything has returned.

    Attributes:
        place: The index of the element before which they return.
        elements: The elements.
        source: The index of the item, if it moves back.
        hangs_right: See `Survey.hanging`.
        lead: See `Survey.hanging`.
    """

    place: int
    elements: list[_Gone]
    source: int | None
    hangs_right: bool
    lead: int

    def put(self, index: int, places: Places, path: Path, reverting: Reverting) -> None:
        """Bring the elements back before the element that is at an index now."""
        first = self.elements[0]
        for _ in range(self.lead):
            places.delete_again(reverting.piece(first.element))
        if first.moved_to is None:
            contents = [gone.content for gone in self.elements]
            places.insert(index, contents, first.tag, path, reverting, hangs_right=self.hangs_right)
        else:
            found = places.find(reverting.piece(first.moved_to))
            assert found is not None
            index -= found[0] < index
            places.announce(first.tag, hangs_right=self.hangs_right)
            places.value.move(found[0], index)
        for offset, gone in enumerate(self.elements):
            element = places.element_at(index + offset)
            reverting.rename(gone.element, path, element)
            if gone.moved_to is None and gone.item != gone.element:
                reverting.rename(gone.item, (*path, "items"), element)


def _bring_back(pieces: list[_Piece], places: Places, path: Path, reverting: Reverting) -> None:
    """Put pieces back, which are sorted by their places.

    They return in the order of their tags. Inside a map they are one operation, whose offsets must grow.
    """
    starts = [0, *accumulate(len(piece.elements) for piece in pieces)]
    done: list[int] = []  # the numbers of the pieces that have returned, in order
    returned: list[int] = []  # the same for their elements
    moved: list[int] = []  # the indexes that items have left
    for number in sorted(range(len(pieces)), key=lambda each: pieces[each].elements[0].tag):
        piece, at, count = pieces[number], bisect_left(done, number), bisect_left(returned, starts[number])
        # Pieces at one place hang on each other, so that no concurrent insertion comes between them.
        if at and pieces[done[at - 1]].place == piece.place:
            piece = piece._replace(hangs_right=True, lead=0)
        elif at < len(done) and pieces[done[at]].place == piece.place:
            piece = piece._replace(hangs_right=False, lead=0)
        piece.put(piece.place + count - bisect_left(moved, piece.place), places, path, reverting)
        done.insert(at, number)
        returned[count:count] = range(starts[number], starts[number + 1])
        if piece.source is not None:
            insort(moved, piece.source)


class Edits(NamedTuple):
    """What a step did to a text or list.

    Attributes:
        inserted: The new items.
        gaps: The deleted and moved elements.
    """

    inserted: list[Name]
    gaps: list[_Gap]

    def revert(self, value: Any, path: Path, reverting: Reverting) -> bool:
        """Take the edits of a `Text` or `RGA` back."""
        return self.revert_in(Places(value), path, reverting)

    def revert_in(self, places: Places, path: Path, reverting: Reverting) -> bool:
        """Take the edits back, and return whether any was left."""
        found = (places.index_of_item(reverting.piece(item)) for item in self.inserted)
        indexes = sorted(index for index in found if index is not None)
        places.delete(indexes)
        survey, missing = Survey(places), accumulate((len(gap.elements) for gap in self.gaps), initial=0)
        gaps = zip(self.gaps, missing, strict=False)
        pieces = [piece for gap, count in gaps for piece in gap.pieces(survey, reverting, count)]
        _bring_back(sorted(pieces, key=lambda piece: piece.place), places, path, reverting)
        return bool(pieces or indexes)


def _contents(runs: Any) -> dict[int, Any]:
    return {start + offset * step: each for start, step, content in runs for offset, each in enumerate(content)}


def _steps(runs: Any) -> dict[int, int]:
    return {start + offset * step: step for start, step, content in runs for offset in range(len(content))}


def _missing(elements: list[int], kept: dict[int, Any]) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each stretch of elements that were not kept."""
    start = 0
    for is_kept, some in groupby(elements, kept.__contains__):
        end = start + len(list(some))
        if not is_kept:
            yield start, end
        start = end
