"""Warns of the listeners that `create_all` would run for the tables of a view, such as those that create triggers.

A view cannot run them. It must know the SQL of its definitions, because a rebuild replaces what they have created.
"""

import logging
from collections.abc import Collection, Sequence
from typing import Any

from sqlalchemy import DDL, Table
from sqlalchemy.schema import ExecutableDDLElement

from calliope.domain.views.orm.effects import Words, words
from calliope.domain.views.tables.definitions import Definition

_PLACEHOLDERS = words("%(table)s %(schema)s %(fullname)s")

_NOT_RUN = (
    "a view does not run the listener %r when it creates its tables, so they may lack a trigger or an index. Pass its"
    " SQL to SqlView, remove the listener, and rebuild the view. If it is for another table, let it listen to that one"
)

_LIBRARIES = ("sqlalchemy", "sqlalchemy_utils", "geoalchemy2")
"""These have listeners of their own, for the types of columns."""

_logger = logging.getLogger(__name__)


def warn_of_listeners(definitions: Sequence[Definition], dialect: str) -> None:
    """Log each listener that may concern the tables of a view, unless its SQL seems to be among the definitions."""
    tables = [each for each in definitions if isinstance(each, Table)]
    given = words(" ".join(each for each in definitions if isinstance(each, str)))
    for owner in (*tables, *{each.metadata for each in tables}):
        names = [] if isinstance(owner, Table) else [words(each.name) for each in tables]
        for listener in (*owner.dispatch.before_create, *owner.dispatch.after_create):
            if _is_for(listener, dialect) and _is_missing(listener, given, names):
                _logger.warning(_NOT_RUN, getattr(listener, "statement", getattr(listener, "__name__", listener)))


def _is_for(listener: object, dialect: str) -> bool:
    wanted = getattr(getattr(listener, "_ddl_if", None), "dialect", None) or dialect
    return dialect in ([wanted] if isinstance(wanted, str) else wanted)


def _is_missing(listener: Any, given: Words, names: Collection[Words]) -> bool:
    """`names`: those of the view's tables if the listener may also be for other ones."""
    if isinstance(listener, DDL):
        needed = words(listener.statement) - _PLACEHOLDERS
        return not needed <= given and (not names or any(each <= needed for each in names))
    library = str(getattr(getattr(listener, "func", listener), "__module__", "")).partition(".")[0]
    return isinstance(listener, ExecutableDDLElement) or library not in _LIBRARIES
