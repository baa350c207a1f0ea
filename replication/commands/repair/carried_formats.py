"""Gives the characters of a kept `RichText` the attributes of the losing side; see `carrying.py`. Pure."""
# ruff: noqa: SLF001 - whether an attribute grows is not offered

from collections.abc import Iterator
from itertools import groupby
from typing import Any

from crdts import RichText
from crdts.elements import thaw
from crdts.elements.copies import same
from crdts.rich_text import UNMARKED, Format
from crdts.runs.difference import edits_between


def attributes_in(value: Any) -> list[dict[str, Any]] | None:
    """Return the attributes of each character in an earlier value; None if that was of another type."""
    if not all(isinstance(piece, dict) and isinstance(piece.get("insert"), str) for piece in value):
        return None
    return [piece.get("attributes", {}) for piece in value for _ in piece["insert"]]


def insert_formatted(target: RichText, at: int, source: RichText, indexes: range) -> None:
    """Insert some characters of the source with their attributes."""
    text = str(source)
    for start, stop, wanted in source._formats():
        if piece := text[max(start, indexes.start) : min(stop, indexes.stop)]:
            with target._inserting_as(wanted):
                target.insert(at, piece)
            at += len(piece)


def merge_formats(target: RichText, source: RichText, text: str, earlier: list[dict[str, Any]]) -> tuple[int, bool]:
    """Repeat the source's changes to the attributes that the characters of an earlier text had.

    Returns:
        The number of operations, and whether both sides have given an attribute of a character different new values.
    """
    lost, kept, kept_indexes = _formats_of(source), _formats_of(target), dict(_retained(text, str(target)))
    fixes: list[Format] = [{} for _ in kept]
    has_conflict = False
    for old_index, lost_index in _retained(text, str(source)):
        if (index := kept_indexes.get(old_index)) is None:
            continue
        old, ours, theirs = earlier[old_index], lost[lost_index], kept[index]
        for name in old.keys() | ours.keys():
            our_value, their_value = (thaw(each.get(name, UNMARKED)[0]) for each in (ours, theirs))
            if same(our_value, old.get(name)) or same(our_value, their_value):
                continue
            if same(their_value, old.get(name)):
                fixes[index][name] = ours.get(name) or (None, theirs[name][1])
            else:
                has_conflict = True
    count = start = 0
    for wanted, group in groupby(fixes):
        stop = start + len(list(group))
        if wanted:
            target._mark(start, stop, wanted)
            count += 1
        start = stop
    return count, has_conflict


def _formats_of(text: RichText) -> list[Format]:
    return [each for start, stop, each in text._formats() for _ in range(start, stop)]


def _retained(old: str, new: str) -> Iterator[tuple[int, int]]:
    """Yield the old and the new index of each character that both texts have."""
    done = shift = 0
    for start, stop, inserted in [*edits_between(old, new), (len(old), len(old), "")]:
        yield from zip(range(done, start), range(done + shift, start + shift), strict=True)
        done, shift = stop, shift + len(inserted) - (stop - start)
