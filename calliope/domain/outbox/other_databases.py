"""Warns if an event goes to one database, and the changes of its transaction go only to others.

The databases commit separately, so a crash can keep the changes without the event. This is no refusal: an event need
not describe any change, and the changes may still follow. A transaction that also changes the event's database is
taken to be right, because nothing tells which change the event describes.
"""

import logging
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from importlib import import_module
from itertools import product
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

_CHANGE = re.compile(r"(?i)\s*(?:INSERT|UPDATE|DELETE|MERGE|REPLACE)\s+(?:INTO\s+|FROM\s+)?(\S+)")
"""A statement that changes rows, and usually its table."""

_logger = logging.getLogger(__name__)


@dataclass
class _Changes:
    """The engines on which a session's transaction has changed rows, and the outboxes and engines of its events."""

    changed: set[Any] = field(default_factory=set)
    added_to: set[tuple[str, Any]] = field(default_factory=set)


_changes: WeakKeyDictionary[Any, _Changes] = WeakKeyDictionary()
"""For the transactions of sessions that have added an event, and for those of their connections."""

_watched: WeakSet[Any] = WeakSet()
"""The sessions and connections that have listeners. These stay, because a listener cannot be removed while it runs."""


def watch_session(session: Any, connection: Any, table: str) -> None:
    """Check at the commit that a session has changed the database of this connection, if it has changed any.

    Call it before the event is inserted. The check must wait, because `add` may come before the changes.
    """
    transaction = session.get_transaction()
    if session.twophase:
        return
    if transaction not in _changes:
        changes = _changes[transaction] = _Changes()
        for each in {entry[0] for entry in getattr(transaction, "_connections", {}).values()}:  # no public name
            if _has_changes(each.dialect.name, each.connection.driver_connection, each.exec_driver_sql):
                changes.changed.add(each.engine)
            _watch_connection(session, transaction, each)
        _listen(session, after_begin=_watch_connection)
    _changes[transaction].added_to.add((table, connection.engine))


def check_django(connection: Any, table: str) -> None:
    """Warn if the open transactions of other databases have changes, and that of this connection has none yet."""

    def has_changes(each: Any) -> bool:
        def execute(text: str) -> Any:
            cursor = each.connection.cursor()
            cursor.execute(text)
            return cursor

        return _has_changes(each.vendor, each.connection, execute)

    def is_in_transaction(each: Any) -> bool:  # that of a `TestCase` has the rows of fixtures, and never commits
        return any(not getattr(block, "_from_testcase", False) for block in each.atomic_blocks)

    connections = import_module("django.db").connections.all(initialized_only=True)
    others = [each for each in connections if each.alias != connection.alias and is_in_transaction(each)]
    if others and not has_changes(connection):
        for other in filter(has_changes, others):
            _warn(table, repr(connection.alias), repr(other.alias), f"connections[{other.alias!r}]")


def _watch_connection(session: Any, _: Any, connection: Any) -> None:
    if changes := _changes.get(session.get_transaction()):
        _changes[connection.get_transaction()] = changes
        _listen(connection, after_cursor_execute=_note_statement, commit=_check_commit)


def _listen(target: Any, **listeners: Callable[..., None]) -> None:
    if target not in _watched:
        _watched.add(target)
        for name, listener in listeners.items():
            import_module("sqlalchemy.event").listen(target, name, listener)


def _changes_of(connection: Any) -> _Changes | None:
    transaction = connection.get_transaction()
    return None if transaction is None else _changes.get(transaction)


def _note_statement(connection: Any, _cursor: Any, text: str, _values: Any, context: Any, _many: bool) -> None:  # noqa: FBT001
    changes, change = _changes_of(connection), _CHANGE.match(text)
    if changes is None or (change and (change[1], connection.engine) in changes.added_to):  # a statement of `add`
        return
    if change or getattr(context, "is_crud", False):
        changes.changed.add(connection.engine)


def _check_commit(connection: Any) -> None:
    changes = _changes_of(connection)
    if changes is None or connection.engine in changes.changed:
        return
    remedy = 'session.connection(bind_arguments={"mapper": YourClass})'
    for (table, own), other in product(changes.added_to, changes.changed):
        if own is connection.engine:
            _warn(table, repr(own.url), repr(other.url), remedy)  # these hide passwords


def _has_changes(dialect: str, driver: Any, execute: Callable[[str], Any]) -> bool:
    """Return whether the open transaction of a connection may have changed rows."""
    if dialect == "sqlite":  # it counts the changes of a connection, and not those of a transaction
        return bool(driver.in_transaction and driver.total_changes)
    if dialect == "postgresql":
        with suppress(Exception):  # the transaction has failed; the application's next statement reports that
            return execute("SELECT txid_current_if_assigned()").fetchone()[0] is not None
    return True


@cache
def _warn(table: str, own: str, other: str, remedy: str) -> None:
    """Log the warning, once for each pair of databases."""
    _logger.warning(
        "an event was added to outbox %s in database %s, but its transaction changed only other databases, such as %s."
        " They commit separately, so a failure can keep the changes without the event, or the event without them."
        " Give that database an outbox and a relay, and add the event with `%s`",
        table,
        own,
        other,
        remedy,
    )
