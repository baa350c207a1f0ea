"""Turns `LIKE 'ä%'` into `GLOB '[Ää]*'`, which SQLite runs without a call of Python for each row.

Only a pattern of literals and parameters is turned. Any other runs in `letters.py`, with the same result.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, lru_cache
from typing import Any

from replication.records.sql.comparisons import Token, tokens_of

_LONG = 1_000
"""A longer pattern might exceed SQLite's limit as a GLOB."""

_LIKE = re.compile(r"L(v(?:\|\|v)*)(?:E(v))?(?=[w),;]|$)")
"""In the letters of `_kind`. What follows must not bind more tightly than LIKE."""


def globs_in(sql: str, values: Mapping[str, Any]) -> Iterator[tuple[Sequence[Token], str]]:
    """Yield the tokens from each LIKE to the end of its pattern, and the pattern for GLOB."""
    tokens = tokens_of(sql)
    for match in _LIKE.finditer("".join(map(_kind, tokens))):
        found = tokens[match.start() : match.end()]
        texts = [token.text for token in found if _kind(token) == "v"]
        parts = [values[text[1:]] if text[0] == ":" else text[1:-1].replace("''", "'") for text in texts]
        if all(type(part) is str and "\0" not in part and len(part) < _LONG for part in parts):
            escape = parts.pop() if match[2] else None
            if escape is None or len(escape) == 1:
                yield found, "".join(_glob("".join(parts), escape))


def _kind(token: Token) -> str:
    text = token.text.lower()
    if text[0] in "':" and len(text) > 1:
        return "v"
    return {"like": "L", "escape": "E", "collate": "C"}.get(text, "w" if text[0].isalpha() else text[0])


def _glob(pattern: str, escape: str | None) -> Iterator[str]:
    signs = iter(pattern)
    for sign in signs:
        if sign == escape:
            yield _any_case(escaped) if (escaped := next(signs, "")) else "["  # an open bracket matches nothing
        else:
            yield {"%": "*", "_": "?"}.get(sign) or _any_case(sign)


@lru_cache(1024)
def _any_case(sign: str) -> str:
    cases = "".join(re.findall(re.escape(sign), _letters_with_case(), re.IGNORECASE))
    return f"[{cases or sign}]" if cases or sign in "*?[" else sign


@cache
def _letters_with_case() -> str:
    return "".join([sign for sign in map(chr, range(0x1F000)) if sign.lower() != sign.upper()])
