"""The terms under which the full-text index lists a text: its words, its compounds, and its codes.

The index knows no positions, so the words of "A-1-12" and "A-12-1" are the same, and "0.25" has the word "25".
A *code* is one term with all parts in their order. A whole number is a code too. Codes only decide the rank.
"""

import re
from collections.abc import Iterator, Sequence

from replication.records.sql.letters import words_in

TERMS_VERSION = 2
"""Raise it when a text gets other terms. A deletion must name exactly those that were added."""

SPACED_CODE_WORDS = 6
"""A whole value with a digit and up to this many words is a code too, such as "B AX 12 1"."""

_DIGIT = re.compile(r"\d")

_FRACTION = re.compile(r"\W*\d+[.,/]\d\d?[^\W\d]*\W*")

_OUTSIDE_NUMBERS = re.compile(r"[-_:;()+#]|(?<!\d)[.,/]|[.,/](?!\d)")


def code_of(words: Sequence[str]) -> str:
    """Return the term for some words in their order; nothing for a single word without digits."""
    code = "·".join(words) + "·"  # no word has this sign, and FTS5 takes it for a letter
    if len(words) < 2 and not _DIGIT.search(code):
        return ""
    return f"{code[:4]}·{code[4:]}"  # a longer prefix has no index, and would read each code that it begins


def spaced_code_of(words: Sequence[str]) -> str:
    """Return the code for all words of a value, if they can be one."""
    return code_of(words) if 1 < len(words) <= SPACED_CODE_WORDS and any(map(_DIGIT.search, words)) else ""


def terms_in(text: str) -> Iterator[str]:
    """Yield the terms of a value, and some empty texts."""
    yield from (words := words_in(text).split())
    yield spaced_code_of(words)
    for piece in text.split():
        if piece.isalpha():
            continue
        yield code_of(parts := words_in(piece).split())
        if len(parts) > 1:
            if not _FRACTION.fullmatch(piece):  # people type "tshirt" for "T-Shirt", but not 25 for 2.5
                yield "".join(parts)
            yield from (code_of(words_in(each).split()) for each in _OUTSIDE_NUMBERS.split(piece))
