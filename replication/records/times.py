"""SQLite compares dates and times as text. That is right only between texts of one kind and form.

So they are stored in the form that SQLite's own functions return, a literal is rewritten to that form, and a
comparison of two kinds is refused. Each row names its kinds in `_times`, because a class can allow several.
"""

import re
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from datetime import date, datetime, time
from itertools import product
from typing import Any

from replication.records.classes import declared_in, is_root_model
from replication.records.columns import column
from replication.records.comparisons import Path, Result, Term, Token
from replication.records.queries import Query

DATE, TIME, NAIVE, AWARE = "a date", "a time", "a datetime without a zone", "a datetime with a zone"
_EITHER = "a datetime"  # as SQL writes it: without a zone, which means UTC beside one that has a zone
_OTHER = "neither a date nor a datetime"

IN_JSON = "$"
"""The label of the times that a field has in a list, set or dict."""

_RESULTS = {"date": DATE, "time": TIME, "datetime": _EITHER, "number": _OTHER}
_MIRRORED = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}
_FLAT = frozenset({str, int, float, bool, bytes, type(None)})
_FORMS: list[tuple[str, Callable[[str], date | time]]] = [
    (r"\d{4}-\d\d-\d\d", date.fromisoformat),
    (r"\d{4}-\d\d-\d\d[ T]\d\d:.*", datetime.fromisoformat),
    (r"\d\d:[\d:.]*", time.fromisoformat),
]


def times_in(value: Any, keys: Container[str], label: str = "") -> Iterator[tuple[str, str]]:
    """Yield the kinds of times in a value, each with a label: the nearest nested field, or one of some keys."""
    if type(value) in _FLAT:
        return
    if isinstance(value, date | time):
        yield label, _kind_of(value)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from times_in(item, keys, key.lower() if key in keys else label or IN_JSON)
    elif isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield from times_in(item, keys, label or IN_JSON)
    elif is_root_model(value):
        yield from times_in(value.root, keys, label)
    else:
        for field in declared_in(type(value)) or ():
            yield from times_in(getattr(value, field.name), keys, field.name.lower())


def rewritten_times(query: Query, kinds_at: Callable[[Path], set[str]]) -> dict[Token, str]:
    """Return the stored form of each literal that a query compares with times.

    Raises:
        ValueError: the query compares times of different kinds, or a time with something else.
    """
    rewritten = {}
    for left, operator, right in query.comparisons:
        for term, sign, other in ((left, operator, right), (right, _MIRRORED.get(operator, operator), left)):
            if isinstance(term, Token) or (isinstance(term, Result) and isinstance(other, Path)):
                continue  # the other order covers it
            kinds = _kinds(term, query, kinds_at) - {_OTHER}
            for kind, other_kind in product(sorted(kinds), sorted(_kinds(other, query, kinds_at) if kinds else ())):
                if not _are_comparable(term, kind, sign, other, other_kind):
                    raise ValueError(_refusal(term, kind, other, other_kind))
                if _is_literal(other) and isinstance(other, Token) and other_kind != _OTHER:
                    rewritten[other] = f"'{column(_parsed(other.text[1:-1]))}'"
    return rewritten


def _are_comparable(term: Term, kind: str, sign: str, other: Term, other_kind: str) -> bool:
    if _EITHER in (kind, other_kind) and {kind, other_kind} <= {_EITHER, NAIVE, AWARE}:
        return True
    if other_kind == _OTHER:  # a path into JSON can also lead to other values
        return isinstance(term, Path) and term.steps is not None
    # With these signs, it makes no difference whether a date means its midnight or the whole day.
    if other_kind == DATE and kind in (_EITHER, NAIVE, AWARE) and sign in (">=", "<"):
        return isinstance(other, Result) or _is_literal(other) or isinstance(term, Result)
    if kind == DATE and other_kind == _EITHER and sign in ("<=", ">"):
        return True
    return kind == other_kind


def _refusal(term: Term, kind: str, other: Term, other_kind: str) -> str:
    own = f"a record has {kind} in {term.name}" if isinstance(term, Path) else f"{term.text} is {kind}"
    return (
        f"{other.name if isinstance(other, Path) else other.text} is {other_kind}, but {own}, and these cannot be"
        " compared. Use a value of that kind, with ISO text in a literal; SQL's date(…) gives the date of a datetime"
    )


def _kinds(term: Term, query: Query, kinds_at: Callable[[Path], set[str]]) -> set[str]:
    if isinstance(term, Path):
        return kinds_at(term)
    if isinstance(term, Result):
        return {_RESULTS[term.kind]}
    if _is_literal(term):
        kind = _kind_of(_parsed(term.text[1:-1]))
        return set() if term.text == "''" else {_EITHER if kind == NAIVE else kind}
    given = query.given[term.text[1:]]
    values = given if isinstance(given, list | tuple | set | frozenset) else [given]
    return {
        DATE if isinstance(each, str) and type(_parsed(each)) is date else _kind_of(each)
        for each in values
        if each is not None
    }


def _is_literal(term: Term) -> bool:
    return isinstance(term, Token) and term.text[0] == "'"


def _parsed(text: str) -> date | time | None:
    for form, parse in _FORMS:
        if re.fullmatch(form, text, re.ASCII):
            with suppress(ValueError):
                return parse(text)
    return None


def _kind_of(value: Any) -> str:
    if isinstance(value, datetime):
        return NAIVE if value.utcoffset() is None else AWARE
    return DATE if isinstance(value, date) else TIME if isinstance(value, time) else _OTHER
