"""Finds the tables and functions that a text of SQL uses. It knows no grammar, so it may find too many."""

import re
from collections.abc import Collection
from functools import lru_cache

from calliope.domain.projections.sql.definitions import NAME

_WORDS = re.compile(
    r"""(?s)--[^\n]*|/\*.*?\*/|e'(?:\\.|[^'\\])*'|'[^']*'|\$\w*\$(?:(?!\bfrom\b)[^$])*\$\w*\$"""
    r"""|((?:(?:"[^"]*"|`[^`]*`|[\w$]+)\.?)+|[(),;])"""
).findall
_AFTER_TABLES = frozenset(["select", "values", "where", "group", "order", "window", "limit", "set", "returning", ";"])
_BEFORE_NO_READ = frozenset(
    ["distinct", "create", "temp", "temporary", "unlogged", "alter", "drop", "lock", "truncate"]
)

_TEXTS = re.compile("'[^']*'")
_CALLED = re.compile(r"""(?<![\w$])([\w$]+)"?\s*\(""").findall
_CHANGED = re.compile(rf"\b(?:into|update|delete\s+from)\s+(?:{NAME}\.)?({NAME})").findall

CALL, CHANGE = "call of ", "change of "
"""What `used_by` puts before the name of a function, and of a table that is written."""


def tables_read_by(statement: str) -> frozenset[str]:
    """Return the names in the `FROM` clauses of SQL."""
    names, before, is_in_clause = set[str](), "", [False]  # one for each open parenthesis
    for word in filter(None, _WORDS(statement.lower())):
        is_table = is_in_clause[-1] and before in ("from", "join", "using", "only", "table", ",", "(")
        if word == "(":
            is_in_clause.append(is_table and before != "using")  # a join lists columns there
        elif word == ")":
            is_in_clause = is_in_clause[:-1] or [False]
        elif word in _AFTER_TABLES:
            is_in_clause[-1] = False
        elif word in ("from", "join", "using", "table") and before not in _BEFORE_NO_READ:
            is_in_clause[-1] = True
        elif is_table and word != "only":
            names.add(word)
        before = word
    return frozenset(names)


@lru_cache(256)
def read_by(statement: str) -> frozenset[str]:
    """Return the `bare_names` of `tables_read_by`."""
    lower = statement.lower()
    may_read = "from" in lower or "using" in lower or "table" in lower  # a long list of values is slow to take apart
    return frozenset(bare_names(tables_read_by(statement)) if may_read else ())


@lru_cache(256)
def used_by(sql: str) -> frozenset[str]:
    """Return the tables that SQL reads, and what may start a routine."""
    bare = _TEXTS.sub("''", sql := sql.lower())
    if re.search(r"\bexecute\b", bare):  # its texts may be SQL too
        sql = bare = bare + "\n;" + sql.replace("'", " ")
    called, changed = bare_names(_CALLED(bare)), bare_names(_CHANGED(bare))
    return read_by(sql).union((CALL + each for each in called), (CHANGE + each for each in changed))


def bare_names(tables: Collection[str]) -> set[str]:
    """Return names without their schemas and quotes, in lower case."""
    return {table.rpartition(".")[2].strip('"`').lower() for table in tables}
