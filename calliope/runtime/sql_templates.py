"""Turns a t-string into SQL with `:names` and their values, for records and views. No value becomes a part of the text.

After that, a t-string takes the way of named parameters, so its values are converted alike, and a worker that knows no
t-strings can run it.

This module knows of SQL only where quotes and comments begin and end. In quotes, a parameter would be taken for text,
and psycopg2, which puts the value's own quotes there, would even run the value as SQL.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from string.templatelib import Interpolation, Template
from typing import Any, NamedTuple

from calliope.errors import shortened

RECORDS = "records"
"""The dialect of records. Any other dialect is the name that SQLAlchemy gives to the database of a view."""

_HOLE = "\0"  # stands for an interpolation; no database takes it in SQL
_TOUCHING = re.compile(r"(?!\w\w)\S\S").match


def _pattern(quoted: str, comment: str, opening: str) -> re.Pattern[str]:
    # A doubled quote reads as two quoted parts in a row, which makes no difference here.
    quoted = rf"""{quoted}|'[^']*'|"[^"]*"|`[^`]*`"""
    unclosed = rf"""{opening}|['"`]|/\*"""
    return re.compile(rf"(?P<quoted>{quoted})|(?P<comment>--[^\n]*|{comment})|(?P<unclosed>{unclosed})|.", re.DOTALL)


def _nested_comment(depth: int) -> str:
    inner = f"|{_nested_comment(depth - 1)}" if depth else ""
    return rf"/\*(?:(?!/\*|\*/).{inner})*+\*/"


_DOLLARS = r"(?<![\w$])\$(?:[^\W\d]\w*)?\$"
_SQLITE = _pattern(r"\[[^\]]*\]", r"/\*.*?\*/", r"\[")
_POSTGRES = _pattern(
    rf"(?P<tag>{_DOLLARS}).*?(?P=tag)|(?<![\w$])[Ee]'(?:[^'\\]|\\.|'')*+'", _nested_comment(8), _DOLLARS
)


class _Scanned(NamedTuple):
    """The text of one template.

    Attributes:
        strings: the SQL around the interpolations that count.
        kept: their indexes. Those in comments do not count.
    """

    strings: tuple[str, ...]
    kept: tuple[int, ...]


def with_named_parameters(template: Template, named: Mapping[str, Any], dialect: str) -> tuple[str, dict[str, Any]]:
    """Return the SQL of a template, and the values of its interpolations together with the `named` ones.

    In a view, templates with the same text get the same SQL whatever their expressions, so they share a batch. Records
    name each parameter after its expression, because their errors mention it.

    Raises:
        ValueError: an interpolation has a conversion or a format, or is inside quotes. Or a quote is not closed.
    """
    strings, interpolations = _flattened(template, dialect)
    labels = tuple(each.expression if dialect == RECORDS else "" for each in interpolations)
    sql, names = _joined(strings, labels, tuple(named), dialect)
    return sql, {**named, **{name: each.value for name, each in zip(names, interpolations, strict=True)}}


def _flattened(template: Template, dialect: str) -> tuple[tuple[str, ...], list[Interpolation[Any]]]:
    """Return the strings and interpolations of a template, with nested templates in their places."""
    scanned = _scanned(template.strings, dialect)
    strings, interpolations = [scanned.strings[0]], list[Interpolation[Any]]()
    for index, after in zip(scanned.kept, scanned.strings[1:], strict=True):
        each = template.interpolations[index]
        if each.conversion or each.format_spec:
            raise ValueError(
                f"{{{each.expression}}} in {_shown(template.strings)} has a conversion or a format, but SQL takes the"
                " value itself as a parameter. Convert it inside the braces, as in {str(value)} or {round(value, 2)}"
            )
        is_nested = type(each.value) is Template
        inner, found = _flattened(each.value, dialect) if is_nested else (("", ""), [each])
        strings[-1:] = _adjoined(strings[-1], inner[0]), *inner[1:]
        strings[-1] = _adjoined(strings[-1], after)
        interpolations += found
    return tuple(strings), interpolations


def _adjoined(left: str, right: str) -> str:
    """Join the SQL of two templates. A name may span both, but two minus signs must not become a comment."""
    return f"{left} {right}" if _TOUCHING(left[-1:] + right[:1]) else left + right


@lru_cache(256)
def _scanned(strings: tuple[str, ...], dialect: str) -> _Scanned:
    """Check the text of one template. It must end outside quotes and comments, so that it can be nested anywhere."""
    if any(_HOLE in each for each in strings):
        raise ValueError(f"{_shown(strings)} has the character NUL; pass such a text as a value")
    text, kept, count, kind = "", list[int](), 0, None
    for kind, part in _parts(_HOLE.join(strings), dialect):
        if kind == "unclosed":
            raise ValueError(f"{_shown(strings)} does not close its {part}")
        if kind == "quoted" and _HOLE in part:
            raise ValueError(
                f"{_shown(strings)} has an interpolation inside quotes, where SQL takes no parameter. Leave the quotes"
                " out, as in name = {name}, or join texts, as in name LIKE {start} || '%'. The name of a table or"
                " column can only be a nested t-string"
            )
        if part == _HOLE:
            kept.append(count)
        count += part.count(_HOLE)
        text += part.replace(_HOLE, "?") if kind == "comment" else part
    if kind == "comment":
        text += "\n"  # it must not swallow what follows a nested template
    return _Scanned(tuple(text.split(_HOLE)), tuple(kept))


@lru_cache(256)
def _joined(
    strings: tuple[str, ...], labels: tuple[str, ...], named: tuple[str, ...], dialect: str
) -> tuple[str, tuple[str, ...]]:
    """Return the SQL with a parameter between each two strings, and the names of these parameters."""
    text = _HOLE.join(strings)
    names = _free_names(labels, {*named, *re.findall(r":(\w+)", text)})
    if dialect != RECORDS:  # SQLAlchemy would take the `:1` of '{"a":1}' for a parameter
        text = "".join(part.replace(":", r"\:") if kind else part for kind, part in _parts(text, dialect))
    # SQLAlchemy overlooks a parameter that touches a word or a colon. psycopg2 would cast -1 without its sign.
    text = re.sub(r"\x00(?=\s*::)", f"({_HOLE})", text)
    text = re.sub(r"(?<=[^\s(])(?=\x00)|(?<=\x00)(?=[^\s),])", " ", text)
    first, *others = text.split(_HOLE)
    return first + "".join(f":{name}{after}" for name, after in zip(names, others, strict=True)), names


def _free_names(labels: Sequence[str], taken: set[str]) -> tuple[str, ...]:
    """Return a different name for each label. None begins with `_`, as the library's own parameters do."""
    names = []
    for number, label in enumerate(labels, 1):
        name = "_".join(re.findall(r"[A-Za-z0-9]+", label)) or f"value_{number}"
        while name in taken:
            name += f"_{number}"
        taken.add(name)
        names.append(name)
    return tuple(names)


def _parts(text: str, dialect: str) -> Iterator[tuple[str | None, str]]:
    """Yield each quoted part, comment and unclosed beginning with its kind, and each other character with None."""
    pattern = _SQLITE if dialect in (RECORDS, "sqlite") else _POSTGRES
    return ((match.lastgroup, match[0]) for match in pattern.finditer(text))


def _shown(strings: Sequence[str]) -> str:
    return shortened("{…}".join(strings), 300)
