"""SQLite knows the case of only A to Z. Queries of records know that of all letters, as Python does."""

import re
import unicodedata
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

import apsw

_ACCENTS = re.compile("[\u00ad\u0300-\u036f\u0591-\u05bd\u05c1\u05c2\u064b-\u065f]")
"""The soft hyphen, accents, and the vowel points of Hebrew and Arabic. In other scripts, marks are part of a word."""

_PLAIN = str.maketrans({"æ": "ae", "œ": "oe", "þ": "th"} | dict(zip("øłđðħ\u0131", "olddhi", strict=True)))
"""Letters that Unicode does not take apart."""

_SIGNS = re.compile(r"[^\w ]|_")

_EMOJI = re.compile("[\u20e3\ufe00-\ufe0f\u2122\u2139\u24c2\u3297\u3299\U0001f201-\U0001f251]")
"""The marks that end an emoji, and the emoji that fold to letters. Both would become a part of the next word."""


def folded(text: str) -> str:
    """Return a text without case and accents."""
    if text.isascii():
        return text.lower()
    return _ACCENTS.sub("", unicodedata.normalize("NFKD", text).casefold()).translate(_PLAIN)


def words_in(text: str) -> str:
    """Return the folded words of a text, with spaces between them."""
    text = text if text.isascii() else _EMOJI.sub(" ", text)
    return _SIGNS.sub(lambda sign: sign[0] if unicodedata.category(sign[0])[0] == "M" else " ", folded(text))


def use_all_letters(connection: apsw.Connection) -> None:
    """Replace `LIKE`, `lower`, `upper` and `NOCASE`. They stay the same for ASCII. Add `NOACCENT`."""
    connection.create_scalar_function("lower", partial(_changed, str.lower), 1, deterministic=True)
    connection.create_scalar_function("upper", partial(_changed, str.upper), 1, deterministic=True)
    for count in (2, 3):
        connection.create_scalar_function("like", _like, count, deterministic=True)
    connection.create_collation("NOCASE", partial(_order, str.casefold))
    connection.create_collation("NOACCENT", partial(_order, folded))


def _text(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _changed(change: Callable[[str], str], /, *values: Any) -> str | None:
    return None if values[0] is None else change(_text(values[0]))


def _order(fold: Callable[[str], str], one: str, other: str) -> int:
    one, other = fold(one), fold(other)
    return (one > other) - (one < other)


def _like(*values: Any) -> bool | None:
    if None in values:
        return None
    pattern, text, *escape = map(_text, values)
    return _compiled(pattern, *escape).fullmatch(text) is not None


@lru_cache(64)
def _compiled(pattern: str, escape: str | None = None) -> re.Pattern[str]:
    if escape is not None and len(escape) != 1:
        raise ValueError(f"ESCAPE takes one character, not {escape!r}")
    pieces, signs = [""], iter(pattern)
    for sign in signs:
        if sign == escape:
            pieces[-1] += re.escape(next(signs, "")) or "(?!)"
        elif sign == "%":
            pieces.append("")
        else:
            pieces[-1] += "." if sign == "_" else re.escape(sign)
    # The first place of each inner piece is as good as any, so nothing is tried twice.
    inner = "".join(f"(?>.*?{piece})" for piece in pieces[1:-1])
    return re.compile(pieces[0] + (f"{inner}.*{pieces[-1]}" if pieces[1:] else ""), re.DOTALL | re.IGNORECASE)
