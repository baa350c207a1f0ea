"""`Query`: SQL text from the application, with its parameters checked. Values never become a part of the text."""

import re
from collections.abc import Collection, Iterator, Mapping
from datetime import date, time
from functools import lru_cache
from typing import Any, NamedTuple

from calliope.errors import shortened
from replication.records.columns import DATE_LENGTH, column

_TOKEN = re.compile(
    r"""--[^\n]*|/\*.*?(?:\*/|\Z)|('(?:[^']|'')*'|"(?:[^"]|"")*"|`[^`]*`|\[[^\]]*\]|[:@$]?\w+|[<>=!]+|\S)""", re.DOTALL
)

_COMPARING = frozenset({"=", "==", "<", "<=", ">", ">=", "!=", "<>", "is", "not", "between", "in", "distinct", "from"})

IN_JSON = "->>"
"""Stands for the name of something that a query takes out of JSON."""

_OPTIONS = ("order_by", "limit", "offset")


class Text(NamedTuple):
    """What a look at the tokens of SQL tells.

    Attributes:
        names: all words and quoted names, in lower case.
        parameters: the names of the parameters.
        unpacked: the parameters that are only given to `json_each`.
        compared: each parameter that is directly compared with a name, and that name.
    """

    names: frozenset[str]
    parameters: frozenset[str]
    unpacked: frozenset[str]
    compared: frozenset[tuple[str, str]]


class Query:
    """A statement, or the condition of one, with the values of its parameters.

    Attributes:
        sql: the text.
        names: all words and quoted names in it, in lower case.
        values: the parameters as SQLite gets them.
        times: the names that are compared with a parameter, each with that parameter and the length that tells its
            kind in `TIME_KINDS`; 0 if it is no time.

    Raises:
        TypeError, ValueError: the text and the values do not fit each other, or SQLite would compare a value wrongly.
    """

    def __init__(self, sql: str, values: Mapping[str, Any]) -> None:
        if not isinstance(sql, str):
            raise TypeError(f"a query is SQL text, not {shortened(sql)}")
        text = _read(sql)
        if missing := sorted(text.parameters - values.keys()):
            hint = "that is an option of find, so rename the parameter" if missing[0] in _OPTIONS else "pass it by name"
            raise ValueError(f"the parameter :{missing[0]} of {shortened(sql)} has no value; {hint}")
        if unused := sorted(values.keys() - text.parameters):
            raise ValueError(
                f"{shortened(sql)} has no parameter :{unused[0]}; correct the name, or leave the value out"
            )
        self.sql = sql
        self.names = text.names
        self.values = {name: _bound(name, value, text.unpacked) for name, value in values.items()}
        self.times = [
            (name, parameter, length)
            for parameter, name in sorted(text.compared)
            for length in _lengths(values[parameter], is_unpacked=parameter in text.unpacked)
        ]


def quoted(name: str) -> str:
    """Return a name as SQL, which reads it as a name whatever it contains."""
    return '"' + name.replace('"', '""') + '"'


def ordering(order_by: str, names: Collection[str]) -> str:
    """Return the SQL for an order such as "-due, site". The id decides last, so all replicas agree.

    Raises:
        TypeError, ValueError: it is not a list of these names.
    """
    if not isinstance(order_by, str):
        raise TypeError(f'order_by is a text such as "-due, site", not {shortened(order_by)}')
    terms = []
    for term in map(str.strip, order_by.split(",")):
        if (name := term.removeprefix("-")) not in names:
            raise ValueError(f"order_by has {shortened(term)}; expected one of {', '.join(names)}, perhaps after a -")
        terms.append(quoted(name) + (" DESC" if term != name else ""))
    # In the direction of the last field, so that an index can be read backwards without sorting.
    return ", ".join([*terms, "id DESC" if terms[-1].endswith(" DESC") else "id"])


def _bound(name: str, value: Any, unpacked: Collection[str]) -> Any:
    if isinstance(value, list | tuple | set | frozenset) and name not in unpacked:
        raise TypeError(f":{name} has several values; write `IN (SELECT value FROM json_each(:{name}))`")
    if isinstance(value, list | tuple | set | frozenset) and bytes in map(type, value):
        raise TypeError(f":{name} has bytes, which json_each cannot return; pass each value as a parameter")
    try:
        bound = column(value)
        if isinstance(bound, str):
            bound.encode()
    except (ValueError, OverflowError) as error:
        raise ValueError(f":{name} cannot be a parameter: {error}") from error
    return bound


def _lengths(value: Any, *, is_unpacked: bool) -> set[int]:
    values = value if is_unpacked and isinstance(value, list | tuple | set | frozenset) else [value]
    return {
        len(column(each)) if isinstance(each, date | time) else DATE_LENGTH if _is_text_of_date(each) else 0
        for each in values
        if each is not None
    }


def _is_text_of_date(value: Any) -> bool:
    return isinstance(value, str) and re.fullmatch(r"\d{4}-\d\d-\d\d", value, re.ASCII) is not None


@lru_cache(256)
def _read(sql: str) -> Text:
    tokens = [token for token in _TOKEN.findall(sql) if token]
    while tokens[-1:] == [";"]:
        tokens.pop()
    depth = 0
    for token in tokens:
        depth += (token == "(") - (token == ")")
        if depth < 0 or token == ";":
            raise ValueError(f"{shortened(sql)} has a stray {token}; expected one statement or condition")
        if token[0] in "?@$":
            raise ValueError(f"{shortened(sql)} has the parameter {token}; write parameters as :name")
    words = [token.strip('"`[]').lower() for token in tokens]
    places = [(at, token[1:]) for at, token in enumerate(tokens) if token[0] == ":" and len(token) > 1]
    parameters = frozenset(name for _, name in places)
    return Text(
        frozenset(words),
        parameters,
        parameters - {name for at, name in places if words[max(0, at - 2) : at] != ["json_each", "("]},
        frozenset((name, other) for at, name in places for other in _compared_with(words, at)),
    )


def _compared_with(words: list[str], at: int) -> Iterator[str]:
    """Yield the names on the other side of the comparison in which a parameter is."""
    before = at - 1
    if words[max(0, at - 5) : at] == ["select", "value", "from", "json_each", "("]:
        before -= 5
    elif at >= 3 and (words[at - 3], words[at - 1]) == ("between", "and"):
        before -= 2
    while before >= 2 and words[before] == ",":  # an earlier value in the list of an IN
        before -= 2
    while before >= 0 and words[before] == "(":
        before -= 1
    start = before
    while before >= 0 and words[before] in _COMPARING:
        before -= 1
    if 0 <= before < start:
        if words[before] == "value":  # that of `json_each`, or a field
            yield IN_JSON
        yield _name_ending_at(words, before)
    after = at + 1
    while after < len(words) and words[after] in _COMPARING:
        after += 1
    if at + 1 < after < len(words):
        end = after + 2 if words[after + 1 : after + 2] == ["."] else after
        is_json = words[after] == "json_extract" or words[end + 1 : end + 3] == ["-", ">>"]
        is_json |= words[after : after + 5] == ["(", "select", "value", "from", "json_each"]
        yield IN_JSON if is_json else _name_ending_at(words, min(end, len(words) - 1))
        if words[after - 1] == "between" and words[end + 1 : end + 2] == ["and"] and end + 2 < len(words):
            yield words[end + 2]


def _name_ending_at(words: list[str], at: int) -> str:
    """Return a name, with its table if it has one, or the field of a `min` or `max`."""
    if at >= 3 and words[at] == ")" and words[at - 3] in ("min", "max"):
        return words[at - 1]
    if words[at - 1 : at] == [">>"] or (at >= 5 and words[at - 5] == "json_extract" and words[at] == ")"):
        return IN_JSON
    return f"{words[at - 2]}.{words[at]}" if at >= 2 and words[at - 1] == "." else words[at]
