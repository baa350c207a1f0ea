"""`Objects`: the mapped objects of one call of a handler.

Each call has its own session, so its result does not depend on which events share a batch. Changes of objects and
queued statements reach the database in the order in which the handler made them: the first change after a statement
puts a `Changes` into the queue of the transaction.

Invariant: a change is stored with the batch, or it raises, or the batch fails.
"""

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from typing import Any, TypeVar

from sqlalchemy import Executable, Table, Update, event, inspect
from sqlalchemy.exc import InvalidRequestError, MissingGreenlet
from sqlalchemy.ext.asyncio import AsyncConnection
from sqlalchemy.orm import ColumnProperty, MapperProperty, ORMExecuteState, RelationshipProperty, Session
from sqlalchemy.orm.attributes import flag_modified
from sqlalchemy.util import await_only

from calliope.domain.projections.sql.orm.guards import State, freeze, watch
from calliope.domain.projections.sql.orm.in_place import InPlace
from calliope.domain.projections.sql.orm.read_only import seal

T = TypeVar("T")


@dataclass(eq=False)
class Changes:
    """The changes of objects between two statements.

    Attributes:
        added: the new objects that the handler has added.
        linked: the new objects that it has put into relationships, by the parent, the attribute and the child.
    """

    added: dict[State, object] = field(default_factory=dict)
    linked: dict[tuple[State, str, State], object] = field(default_factory=dict)


class Objects:
    """The objects that one call of a handler has loaded or added.

    Args:
        connection: the connection of the batch.
        tables: the tables of the view.
        queue: the queue of the transaction.
        flush: sends that queue.
    """

    def __init__(
        self,
        connection: AsyncConnection,
        tables: Collection[Table],
        queue: list[Any],
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        self._connection, self._tables, self._queue, self._flush = connection, tables, queue, flush
        self._session = Session(connection.sync_connection, autoflush=False, join_transaction_mode="rollback_only")
        self._held: dict[State, object] = {}  # SQLAlchemy would let go of an object that was changed only in place
        self._in_place = InPlace()
        self._is_working = False
        self._may_be_stale = False
        event.listen(self._session, "loaded_as_persistent", lambda _, loaded: self._hold(inspect(loaded)))
        event.listen(self._session, "before_attach", lambda _, new: self._accept(inspect(new)))
        event.listen(self._session, "before_flush", self._check_tables)
        event.listen(self._session, "do_orm_execute", self._before_query)

    def add(self, new: object) -> None:
        """Queue a new object, with the new objects in its relationships."""
        state: State = inspect(new, raiseerr=True)
        if state not in self._held or state.transient or state.was_deleted:
            related = [each for _, _, each, _ in state.mapper.cascade_iterator("save-update", state)]
            fresh = [each for each in (state, *related) if each not in self._held]
            changes = self._changes()
            for each in fresh:
                self._accept(each)
                self._in_place.note(each)
            changes.added.update({each: each.obj() for each in (state, *fresh)})

    async def load(self, query: Callable[[Session, bool], T]) -> T:
        """Run a query, and tell it whether to refresh the objects that are loaded already. The queue must be empty."""
        self._check_outside_savepoint()
        return await self._work(lambda: query(self._session, self._may_be_stale))

    async def delete(self, old: object) -> None:
        """Queue the deletion of an object. The queue must be empty."""
        self._changes()
        await self._work(lambda: self._session.delete(old))

    async def store(self, changes: Changes) -> None:
        """Send changes."""

        def flush() -> None:
            self._session.add_all([*changes.added.values(), *changes.linked.values()])
            self._session.flush()

        self._check_outside_savepoint()
        self._may_be_stale = True
        await self._work(flush)

    def before_statement(self) -> None:
        """Note that a statement may change the rows of the objects."""
        self._may_be_stale = True
        self.notice_changes_in_place()

    def expire_updated(self, statement: Executable, names: Collection[str]) -> None:
        """Unload the columns that an `update` sets, as a session does. Otherwise `+= 1` would undo that statement."""
        if not isinstance(statement, Update):
            return
        ordered = dict(getattr(statement, "_ordered_values", None) or ())  # only SQLAlchemy 2.0 keeps them apart
        given = statement._values or ordered  # noqa: SLF001 - there is no accessor
        keys = {*names, *(getattr(each, "key", each) for each in given)}
        columns = {each for each in statement.table.columns if each.key in keys and not each.primary_key}
        for state, held in self._held.items():
            updated = [each.key for each in state.mapper.column_attrs if not columns.isdisjoint(each.columns)]
            if state.persistent and (unchanged := state.unmodified_intersection(updated)):
                self._session.expire(held, unchanged)
                self._in_place.note(state)

    def notice_changes_in_place(self) -> None:
        """Queue the changes within lists and dicts, as in a JSON column. SQLAlchemy does not see them."""
        self._in_place.flag_changes()

    def close(self) -> None:
        """Let all objects refuse changes from now on. The transaction of the batch stays as it is."""
        self._session.close()
        for state in self._held:
            freeze(state)
            seal(state)

    async def _work(self, work: Callable[[], T]) -> T:
        self._is_working = True
        try:
            return await self._connection.run_sync(lambda _: work())
        finally:
            self._is_working = False
            for state in self._held:
                self._in_place.note(state)

    def _hold(self, state: State) -> None:
        self._held[state] = state.obj()
        watch(state, self._before_change)

    def _accept(self, state: State) -> None:
        if state.has_identity and state not in self._held:
            raise InvalidRequestError(
                f"this {state.class_.__name__} is not new, and this call of the handler has not loaded it, so it may"
                " not be in the view; create a new object, or use `rows.get`"
            )
        self._hold(state)

    def _changes(self) -> Changes:
        self._check_outside_savepoint()
        if not self._queue or not isinstance(self._queue[-1], Changes):
            self._queue.append(Changes())
        changes: Changes = self._queue[-1]
        return changes

    def _before_change(self, state: State, attribute: MapperProperty[Any], name: str, value: Any) -> None:
        if self._is_working:
            return
        if isinstance(attribute, RelationshipProperty) and attribute.viewonly:
            raise InvalidRequestError(f"a change of {attribute} would not be stored, because it has viewonly=True")
        last = self._queue[-1] if self._queue else None
        is_latest = isinstance(last, Changes) and state in last.added and state.transient
        if not is_latest and any(isinstance(each, Changes) for each in self._queue[:-1]):
            raise InvalidRequestError(
                f"a change of {attribute} would be stored together with earlier changes of objects, so before the"
                " statement that `rows.write` has queued since; call `await rows.flush()` after that statement"
            )
        changes = self._changes()
        if isinstance(attribute, RelationshipProperty) and attribute.cascade.save_update:
            self._link(changes, state, attribute.key, name, value)
        elif isinstance(attribute, ColumnProperty) and name == "set" and state.persistent:
            is_key = any(column.primary_key for column in attribute.columns)
            if attribute.key in state.dict and not is_key:  # an equal value counts too: SQL may have changed the row
                flag_modified(state.obj(), attribute.key)

    def _link(self, changes: Changes, parent: State, key: str, name: str, value: Any) -> None:
        """Note a new child. SQLAlchemy leaves it out if it links itself, as in `Line(order=order)`."""
        child = inspect(value, raiseerr=False) if name != "modified" else None
        if child is not None and name == "remove":
            changes.linked.pop((parent, key, child), None)
        elif child is not None and child.transient and parent.mapper.relationships[key].uselist:
            changes.linked[parent, key, child] = value

    def _check_outside_savepoint(self) -> None:
        if self._connection.in_nested_transaction():
            raise InvalidRequestError(
                "objects cannot be used within a savepoint, because its rollback would not restore them; call"
                " `await rows.flush()` before the savepoint, and use only statements within it"
            )

    def _check_tables(self, session: Session, *_: object) -> None:
        changed = [each for each in session.dirty if session.is_modified(each, include_collections=False)]
        for each in (*session.new, *changed, *session.deleted):
            if not all(table in self._tables for table in inspect(each).mapper.tables):
                raise InvalidRequestError(
                    f"{type(each).__name__} is not a class of this view, so a rebuild would repeat its changes; pass it"
                    " to SqlView if the view alone fills its table"
                )

    def _before_query(self, query: ORMExecuteState) -> None:
        """Let an attribute load itself only if that is awaited, as with `awaitable_attrs`."""
        if not self._is_working:
            try:
                await_only(self._flush())
            except MissingGreenlet:
                name = query.bind_mapper.class_.__name__ if query.bind_mapper else "an object"
                raise InvalidRequestError(
                    f"this attribute is not loaded, or an update has changed it, and a query for {name} cannot be"
                    " awaited here; load it with `rows.get`, with `selectinload` in `rows.fetch`, or with"
                    ' `lazy="selectin"` in the class'
                ) from None
