"""`Effects`: which attributes of loaded objects a statement may change.

It reads the SQL, because a queued statement has not run yet when the handler reads an attribute. In doubt an attribute
counts as changed: that costs the handler a `rows.get`, while an old value could undo the statement.
"""

import re
from collections.abc import Iterable
from typing import Any

from sqlalchemy import Column, ColumnElement, Table
from sqlalchemy.orm import MANYTOONE, Mapper

from calliope.domain.projections.sql.definitions import NAME

_QUOTED_OR_COMMENT = re.compile(r"""('[^']*'|"[^"]*")|--[^\n]*|/\*.*?\*/""", re.DOTALL)
_PATH = rf"(?:{NAME}\s*\.\s*)*{NAME}"
# Looks ahead, because a match may take the next verb for its table, as in "FOR UPDATE DELETE FROM …".
_TARGET = re.compile(
    r"(?i)\b(?=(INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE)\b\s*(?:(?:OR\s+\w+|IGNORE|INTO|FROM|TABLE|ONLY)\b\s*)*"
    rf"({_PATH}(?:\s*,\s*{_PATH})*))"
)
_ASSIGNED = re.compile(rf"(?i)(?:\bSET\b|\bUPDATE\b|\bNEW\.|,)\s*(\([^()]*\)|{_PATH})\s*(?:\[|:?=)")
_ROUTINE = re.compile(r"(?i)\bCREATE\s+(?:\w+\s+){0,3}(?:TRIGGER|FUNCTION|PROCEDURE|RULE)\b")


def routines_in(definitions: Iterable[object]) -> str:
    """Return the SQL of the triggers and functions among the definitions of a view."""
    return "\n;".join(each for each in definitions if isinstance(each, str) and _ROUTINE.search(each))


class Effects:
    """What a statement may change. It is false if the statement changes nothing.

    Args:
        sql: the statement.
        routines: the view's triggers and functions. Each change and each call may run them.
        after_deletion: whether an earlier statement has deleted rows. An INSERT may then replace the row of an object.

    Attributes:
        has_deleted: whether this statement or an earlier one deletes rows.
    """

    def __init__(self, sql: str, routines: str, *, after_deletion: bool) -> None:
        sql = _without_comments(sql)
        if routines and ("(" in sql or _TARGET.search(sql)):
            sql += f";{_without_comments(routines)}"
        self._targets = [(verb.upper(), _words(tables)) for verb, tables in _TARGET.findall(sql)]
        self._assigned = _words(" ".join(_ASSIGNED.findall(sql)))
        self.has_deleted = after_deletion or any(verb in ("DELETE", "TRUNCATE") for verb, _ in self._targets)

    def __bool__(self) -> bool:
        return bool(self._targets)

    def attributes_of(self, mapper: Mapper[Any]) -> set[str]:
        """Return the columns and relationships of a class that may change, except for its primary key."""
        keys = {
            each.key
            for each in mapper.column_attrs
            if any(self._changes(column) and not column.primary_key for column in each.columns)
        }
        for each in mapper.relationships:
            joining = {column for pair in each.local_remote_pairs or () for column in pair}
            verbs = self._verbs(each.secondary if each.secondary is not None else each.mapper.local_table)
            if any(map(self._changes, joining)) or (each.direction is not MANYTOONE and verbs - {"UPDATE"}):
                keys.add(each.key)
        return keys

    def _changes(self, column: ColumnElement[Any]) -> bool:
        if not isinstance(column, Column):  # an expression, which may read any table
            return True
        verbs = self._verbs(column.table)
        is_replaced = "REPLACE" in verbs or (self.has_deleted and not verbs.isdisjoint({"INSERT", "MERGE"}))
        is_assigned = _words(column.name) <= self._assigned or bool(self._assigned and column.server_onupdate)
        follows_key = any(
            (self.has_deleted and (key.ondelete or "").upper().startswith("SET"))
            or (key.onupdate and self._verbs(key.column.table) and _words(key.column.name) <= self._assigned)
            for key in column.foreign_keys
        )
        return is_replaced or (bool(verbs) and is_assigned) or follows_key

    def _verbs(self, table: object) -> set[str]:
        name = _words(table.name) if isinstance(table, Table) else set()  # a join or an alias may be any table
        return {verb for verb, words in self._targets if name <= words}


def _without_comments(sql: str) -> str:
    return _QUOTED_OR_COMMENT.sub(lambda found: found[1] or " ", sql)


def _words(names: str) -> set[str]:
    return set(re.findall(r"\w+", names.lower()))
