"""Numbers with a note: the type of a list's `True` or `2.0`, or the name of an enum's member.

The stored forms have no field for such a note. So the number is stored as a decimal, and blanks after its digits spell
the bits of the note in UTF-8: a space is 0, a tab is 1. `Decimal` ignores these blanks.

No element of a set and no key has a note, because their bytes decide which of them are the same.
"""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

_TO_BLANKS, _TO_BITS = str.maketrans("01", " \t"), str.maketrans(" \t", "01")
_NOTES = {bool: "?", float: "."}
_TYPES: dict[str, Callable[[Decimal], Any]] = {note: kind for kind, note in _NOTES.items()}


def with_note(number: float, note: str) -> str:
    """Return the text of a decimal that equals a whole number and has a note."""
    return f"{Decimal.from_float(number):f}" + f"{int.from_bytes(note.encode()):b}".translate(_TO_BLANKS)


def with_type(number: float) -> str:
    """Return the text of a decimal that stands for a bool or a whole float."""
    return with_note(number, _NOTES[type(number)])


def note_of(text: str) -> str:
    """Return the note in the text of a decimal, which is empty if it has none; ValueError if it is damaged."""
    blanks = text[len(text.rstrip(" \t")) :]
    return int(blanks.translate(_TO_BITS), 2).to_bytes((len(blanks) + 7) // 8).decode() if blanks else ""


def as_noted(number: Decimal, note: str) -> Any:
    """Return a number with the type that its note names."""
    return _TYPES[note](number) if note in _TYPES else number
