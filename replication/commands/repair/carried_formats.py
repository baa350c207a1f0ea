"""Gives the characters of a kept `RichText` the attributes of the losing side; see `carrying.py`. Pure."""
# ruff: noqa: SLF001 - whether an attribute grows is not offered

from collections.abc import Iterator
from itertools import groupby
from typing import Any

from crdts import RichText
from crdts.elements import thaw
from crdts.elements.copies import same
from crdts.rich_text.rich_text import UNMARKED, Format
from crdts.sequences.runs.difference import Edit, edits_between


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


def merge_formats(
    target: RichText, source: RichText, text: str, earlier: list[dict[str, Any]], kept_text: str
) -> tuple[int, list[str]]:
    """Repeat the source's changes to the attributes that the characters of an earlier text had.

    Args:
        target: The kept side, which has the source's insertions and deletions already.
        source: The losing side.
        text: The earlier text.
        earlier: The attributes of its characters.
        kept_text: The text of the kept side before the repair.

    Returns:
        The number of operations, and why changes were left out.
    """
    our_edits = edits_between(text, str(source))
    # Comparing with the target would find other edits than those that it got, and so other characters.
    kept_indexes = dict(_retained(len(text), sorted(our_edits + edits_between(text, kept_text))))
    lost, kept = _formats_of(source), _formats_of(target)
    fixes: list[Format] = [{} for _ in kept]
    reasons = set()
    for old_index, lost_index in _retained(len(text), our_edits):
        if (index := kept_indexes.get(old_index)) is None:
            if any(not same(thaw(each), earlier[old_index].get(name)) for name, (each, _) in lost[lost_index].items()):
                reasons.add("the kept side has deleted text that got an attribute")
            continue
        old, ours, theirs = earlier[old_index], lost[lost_index], kept[index]
        for name in old.keys() | ours.keys():
            our_value, their_value = (thaw(each.get(name, UNMARKED)[0]) for each in (ours, theirs))
            if same(our_value, old.get(name)) or same(our_value, their_value):
                continue
            if same(their_value, old.get(name)):
                fixes[index][name] = ours.get(name) or (None, theirs[name][1])
            else:
                reasons.add("both sides gave the same passage different attributes")
    count = start = 0
    for wanted, group in groupby(fixes):
        stop = start + len(list(group))
        if wanted:
            target._mark(start, stop, wanted)
            count += 1
        start = stop
    return count, sorted(reasons)


def _formats_of(text: RichText) -> list[Format]:
    return [each for start, stop, each in text._formats() for _ in range(start, stop)]


def _retained(length: int, edits: list[Edit[str]]) -> Iterator[tuple[int, int]]:
    """Yield the old and the new index of each character of a text that some edits leave."""
    done = shift = 0
    for start, stop, inserted in [*edits, (length, length, "")]:
        yield from zip(range(done, start), range(done + shift, start + shift), strict=True)
        done, shift = stop, shift + len(inserted) - (stop - start)
