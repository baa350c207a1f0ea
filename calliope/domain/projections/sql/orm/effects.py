"""`Effects`: which attributes of loaded objects a statement may change.

It reads the SQL, because a queued statement has not run yet when the handler reads an attribute. In doubt an attribute
counts as changed: that costs the handler a `rows.get`, while an old value could undo the statement.
"""

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from sqlalchemy import Column, ColumnElement, Table
from sqlalchemy.orm import MANYTOONE, Mapper

from calliope.domain.projections.sql.definitions import NAME
from calliope.domain.projections.sql.orm.routines import ANYTHING, Routine, Routines, without_comments

_PATH = rf"(?:{NAME}\s*\.\s*)*{NAME}"
# Looks ahead, because a match may take the next verb for its table, as in "FOR UPDATE DELETE FROM …".
_TARGET = re.compile(
    r"(?i)\b(?=(INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE)\b\s*(?:(?:OR\s+\w+|IGNORE|INTO|FROM|TABLE|ONLY)\b\s*)*"
    rf"({_PATH}(?:\s*,\s*{_PATH})*))"
)
_ASSIGNED = re.compile(rf"(?i)(?:\bSET\b|\bUPDATE\b|,)\s*(\([^()]*\)|{_PATH})\s*(?:\[|=)")
_CALLED = re.compile(rf"({NAME})\s*\(")
_UNREADABLE = re.compile(
    rf"(?i)(?:^|;|\b(?:BEGIN|THEN|ELSE|LOOP|IN|QUERY)\b)\s*{ANYTHING}\b|\bTRUNCATE\b[^;]*\bCASCADE"
)
_STARTS = {"REPLACE": "INSERT DELETE", "MERGE": "INSERT UPDATE DELETE", "TRUNCATE": "DELETE"}

Words = frozenset[str]


class Change(NamedTuple):
    """One verb of a statement, or of a routine that it starts.

    Attributes:
        verb: such as UPDATE.
        tables: the words in the names of its tables; None: any table.
        assigned: the words in the names of the columns that the statement or routine assigns.
        routine: None for the statement itself.
    """

    verb: str
    tables: Words | None
    assigned: Words
    routine: Routine | None

    def concerns(self, table: str) -> bool:
        """Return whether it may be a change of a table."""
        return self.tables is None or words(table) <= self.tables


@dataclass(frozen=True)
class Effects:
    """What some changes may do to objects. It is false if there are none.

    Attributes:
        changes: the changes.
        after_deletion: whether an earlier statement has deleted rows. An INSERT may then replace the row of an object.
    """

    changes: tuple[Change, ...]
    after_deletion: bool = False

    def __bool__(self) -> bool:
        return bool(self.changes)

    @property
    def has_deleted(self) -> bool:
        """Whether these changes or earlier ones delete rows."""
        return self.after_deletion or any(each.verb in ("DELETE", "TRUNCATE") for each in self.changes)

    def attributes_of(self, mapper: Mapper[Any]) -> set[str]:
        """Return the columns and relationships of a class that may change, except for its primary key."""
        keys = {
            each.key
            for each in mapper.column_attrs
            if any(self.may_change(column) and not column.primary_key for column in each.columns)
        }
        for each in mapper.relationships:
            # What its own foreign key deletes or unlinks concerns only a parent that is gone.
            own = set() if each.direction is MANYTOONE else {child.name for _, child in each.synchronize_pairs}
            changes = tuple(one for one in self.changes if one.routine is None or one.routine.through not in own)
            others = Effects(changes, self.after_deletion)
            joining = {column for pair in each.local_remote_pairs or () for column in pair}
            verbs = {one.verb for table in (each.secondary, *each.mapper.tables) for one in others.of(table)}
            if each.secondary is not None and not others.of(each.secondary):
                verbs.discard("INSERT")
            if any(map(others.may_change, joining)) or (each.direction is not MANYTOONE and verbs - {"UPDATE"}):
                keys.add(each.key)
        return keys

    def may_change(self, column: ColumnElement[Any]) -> bool:
        """Return whether a column of an existing row may change."""
        if not isinstance(column, Column):  # an expression, which may read any table
            return True
        return any(
            each.verb == "REPLACE"
            or (each.verb in ("INSERT", "MERGE") and self.has_deleted)
            or words(column.name) <= each.assigned
            or bool(each.assigned and column.server_onupdate)
            for each in self.of(column.table)
        )

    def of(self, table: object) -> list[Change]:
        """Return the changes of a table. A join or an alias may be any table."""
        name = table.name if isinstance(table, Table) else ""
        return [each for each in self.changes if table is not None and each.concerns(name)]


@lru_cache(maxsize=512)
def changes_by(sql: str, routines: Routines) -> tuple[Change, ...]:
    """Return the changes of a statement, and of all routines that it may start."""
    found: list[Change] = []
    idle = set(routines.all)
    pending: list[tuple[str, Routine | None]] = [(without_comments(sql), None)]
    for text, routine in pending:
        changes = list(_changes_in(text, routine, routines))
        found += changes
        if routine is None or not routine.is_in_row:
            called = words(" ".join(_CALLED.findall(text)))
            started = {each for each in idle if _is_started(each, changes, called)}
            idle -= started
            pending += [(each.sql, each) for each in started]
    return tuple(found)


def uncleared_tables(tables: Collection[str], clearing: set[str], handling: set[str], routines: Routines) -> list[str]:
    """Return the tables that the statements of a replay fill, while none of them clears these."""
    filling = [each for sql in handling for each in changes_by(sql, routines) if each.tables is not None]
    emptying = [each for sql in clearing for each in changes_by(sql, routines)]
    emptying += [each for each in filling if each.verb == "DELETE"]  # then there may have been nothing to clear
    filled = [table for table in tables if any(each.concerns(table) for each in filling)]
    return sorted(table for table in filled if not any(each.concerns(table) for each in emptying))


def words(names: str) -> Words:
    """Return the words of names, without quotes and case."""
    return frozenset(re.findall(r"\w+", names.lower()))


def _changes_in(sql: str, routine: Routine | None, routines: Routines) -> Iterator[Change]:
    assigned = words(" ".join(_ASSIGNED.findall(sql)))
    if _UNREADABLE.search(sql):
        yield Change("REPLACE", None, assigned, routine)
    for verb, names in _TARGET.findall(sql):
        tables, known = words(names), None
        while tables != known:
            known = tables
            pairs = [pair for pair in routines.partitions if words(pair[0]) <= known or words(pair[1]) <= known]
            tables = known.union(*(words(name) for pair in pairs for name in pair))
        yield Change(verb.upper(), tables, assigned, routine)


def _is_started(routine: Routine, changes: list[Change], called: Words) -> bool:
    if not routine.verbs:
        return words(routine.name) <= called
    for each in changes:
        verbs = "INSERT UPDATE" if each.verb == "INSERT" and each.assigned else _STARTS.get(each.verb, each.verb)
        if each.concerns(routine.name) and words(verbs) & words(routine.verbs) and words(routine.key) <= each.assigned:
            return True
    return False
