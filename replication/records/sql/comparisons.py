"""Finds what a piece of SQL compares with what. It knows only so much of the grammar; SQLite checks the rest."""

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

_TOKEN = re.compile(
    r"""--[^\n]*|/\*.*?(?:\*/|\Z)|('(?:[^']|'')*'|"(?:[^"]|"")*"|`[^`]*`|\[[^\]]*\]|[:@$]?\w+|->>?|[<>=!]+|\S)""",
    re.DOTALL,
)

ARROWS = ("->", "->>")

_JOINING = frozenset({*ARROWS, *".+-*/%|"})
_COMPARING = frozenset({"=", "==", "<", "<=", ">", ">=", "!=", "<>", "is", "in", "between"})
_NO_OPERANDS = _COMPARING | {",", "all", "and", "as", "by", "case", "distinct", "else", "from", "having", "join"}
_NO_OPERANDS |= {"not", "on", "or", "select", "then", "when", "where"}
_CLOCKS = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}
_RESULTS = {"date": "date", "time": "time", "datetime": "datetime", "julianday": "number", "unixepoch": "number"}


class Token(NamedTuple):
    """A word, sign, parameter or literal, and where it begins."""

    text: str
    start: int

    @property
    def word(self) -> str:
        """The text as a name: without quotes, in lower case."""
        return self.text.strip('"`[]').lower()


class Path(NamedTuple):
    """A column, or a part of its JSON.

    Attributes:
        name: the name of the column.
        tables: the names that can be its table, the nearest first.
        steps: the words of its path into JSON; None for the column itself.
    """

    name: str
    tables: tuple[str, ...]
    steps: tuple[str, ...] | None = None


class Result(NamedTuple):
    """What SQL computes, with its kind: "date", "time", "datetime" or "number"."""

    text: str
    kind: str


type Term = Path | Result | Token
"""One side of a comparison. A token is a parameter or a literal text."""


class Comparison(NamedTuple):
    """Two terms, and the operator between them. BETWEEN makes two of these, and IN one for each value."""

    left: Term
    operator: str
    right: Term


type _Node = Token | list[_Node]  # a list is what stands in parentheses
type _Operand = list[_Node]


def tokens_of(sql: str) -> list[Token]:
    """Return the tokens of SQL, without comments."""
    return [Token(match[1], match.start()) for match in _TOKEN.finditer(sql) if match[1]]


def comparisons_in(tokens: Sequence[Token], table: str) -> list[Comparison]:
    """Return the comparisons in a statement, or in a condition on a table. No parenthesis may close too early."""
    levels: list[list[_Node]] = [[]]
    for token in tokens:
        if token.text == "(":
            levels.append([])
            levels[-2].append(levels[-1])
        elif token.text == ")":
            levels.pop()
        else:
            levels[-1].append(token)
    return [*_Reader(tokens, levels[0], table).comparisons()]


class _Reader:
    def __init__(self, tokens: Sequence[Token], nodes: list[_Node], table: str) -> None:
        words = [token.word for token in tokens if token.word != "as"]
        self._before = [*pairwise(words)]
        self._levels = [*_levels(nodes, (table,))]
        self._meanings: dict[str, list[Term]] = {}
        meanings: dict[str, list[Term]] = {}  # of aliases, and of the `value` of `json_each`
        for level, tables in self._levels:
            items = _items(level)
            for meant, word, alias in zip(items, items[1:], items[2:], strict=False):
                if word == "as" and isinstance(meant, list) and isinstance(alias[0], Token):
                    terms = self._terms(meant, tables)
                    meanings.setdefault(alias[0].word, []).extend(t for t in terms if not isinstance(t, Token))
            for name, group in pairwise(level):
                if _word(name) in ("json_each", "json_tree") and isinstance(group, list):
                    meanings.setdefault("value", [Path("value", tables)]).extend(self._inside(group, tables))
        self._meanings = meanings

    def comparisons(self) -> Iterator[Comparison]:
        for level, tables in self._levels:
            for left, operator, right in _compared(_items(level)):
                sides = [(left, right)]
                if len(row := _listed(left)) > 1:  # as in (due, id) > (:due, :id)
                    sides = [] if operator == "in" else [*zip(row, _listed(right), strict=False)]
                for one, other in sides:
                    for term in self._terms(one, tables):
                        yield from (Comparison(term, operator, each) for each in self._terms(other, tables))

    def _terms(self, operand: _Operand, tables: tuple[str, ...]) -> list[Term]:
        words = [*map(_word, operand)]
        if arrow := next((at for at, word in enumerate(words) if word in ARROWS), 0):
            return _deeper(self._terms(operand[:arrow], tables), operand[arrow:])
        match operand:
            case [list() as group]:
                return self._listed_terms(group, tables)
            case [Token(), list() as group]:
                return self._call(words[0], group, tables)
            case [Token(text) as token] if text[0] in "':" and len(text) > 1:
                return [token]
            case [Token(text)] if text.lower() in _CLOCKS:
                return [Result(text, _CLOCKS[text.lower()])]
        if all(word.isdigit() or word in _JOINING for word in words):
            return [Result("".join(words), "number")]
        if len(words) == 3 and words[1] == ".":
            tables = (words[0], *(name for name, alias in self._before if alias == words[0]))
            return self._meanings.get("value", []) if words[2] == "value" else [Path(words[2], tables)]
        return self._meanings.get(words[0], [Path(words[0], tables)]) if len(words) == 1 else []

    def _call(self, name: str, group: list[_Node], tables: tuple[str, ...]) -> list[Term]:
        if name in _RESULTS:
            return [Result(f"{name}(…)", _RESULTS[name])]
        if name in ("min", "max", "coalesce", "ifnull"):
            return [term for term in self._listed_terms(group, tables) if not isinstance(term, Token)]
        return self._inside(group, tables) if name == "json_extract" else []

    def _listed_terms(self, group: list[_Node], tables: tuple[str, ...]) -> list[Term]:
        """Return the values in parentheses: those of a list, or the first column of a SELECT."""
        tables = (*_tables_in(group), *tables)
        match group:
            case [_, _, _, _, list() as inner] if [*map(_word, group[:4])] == ["select", "value", "from", "json_each"]:
                is_parameter = len(inner) == 1 and _word(inner[0])[:1] == ":"
                return self._terms(inner, tables) if is_parameter else self._inside(inner, tables)
            case [first, *_] if _word(first) == "select":
                operands = [item for item in _items(group) if isinstance(item, list)][:1]
            case _:
                operands = _listed([group])
        return [term for operand in operands for term in self._terms(operand, tables)]

    def _inside(self, arguments: list[_Node], tables: tuple[str, ...]) -> list[Term]:
        """Return what a function takes out of the JSON that is its first argument."""
        return [term for first in _listed([arguments])[:1] for term in _deeper(self._terms(first, tables), arguments)]


def _deeper(terms: list[Term], path: list[_Node]) -> list[Term]:
    steps = [step for word in map(_word, path) if word[:1] == "'" for step in re.findall(r"\w+", word)]
    return [term._replace(steps=(*(term.steps or ()), *steps)) for term in terms if isinstance(term, Path)]


def _word(node: _Node) -> str:
    return node.word if isinstance(node, Token) else ""


def _tables_in(level: list[_Node]) -> list[str]:
    return [_word(name) for before, name in pairwise(level) if _word(before) in ("from", "join", ",")]


def _levels(level: list[_Node], tables: tuple[str, ...]) -> Iterator[tuple[list[_Node], tuple[str, ...]]]:
    """Yield the nodes in each pair of parentheses, with the tables that they can see."""
    tables = (*_tables_in(level), *tables)
    yield level, tables
    for node in level:
        if isinstance(node, list):
            yield from _levels(node, tables)


def _items(level: list[_Node]) -> list[_Operand | str]:
    """Return the operands, and the keywords and comparing signs between them."""
    items: list[_Operand | str] = []
    for node in level:
        last = items[-1] if items else ""
        if isinstance(last, list) and (isinstance(node, list) or _JOINING & {_word(node), _word(last[-1])}):
            last.append(node)
        elif isinstance(node, Token) and (isinstance(last, list) or node.text.lower() in _NO_OPERANDS):
            items.append(node.text.lower())
        else:
            items.append([node])
        if items[-2:-1] == ["select"] and _word(node) == "*":  # no multiplication
            items[-1] = "*"
    return items


def _listed(operand: _Operand) -> list[_Operand]:
    """Return the operands of a list in parentheses; none if it is something else."""
    items = _items(operand[0]) if len(operand) == 1 and isinstance(operand[0], list) else []
    is_list = all(isinstance(item, list) or item == "," for item in items)
    return [item for item in items if isinstance(item, list) and is_list]


def _compared(items: list[_Operand | str]) -> Iterator[tuple[_Operand, str, _Operand]]:
    operands = [(at, item) for at, item in enumerate(items) if isinstance(item, list)]
    for number, ((start, left), (end, right)) in enumerate(pairwise(operands)):
        words = [word for word in items[start + 1 : end] if word not in ("not", "distinct", "from")]
        if words == ["between"]:
            yield left, ">=", right
            yield from ((left, "<=", last) for _, last in operands[number + 2 : number + 3])
        elif len(words) == 1 and isinstance(words[0], str) and words[0] in _COMPARING:
            yield left, words[0], right
