"""`SqlTransaction`: lets a projection's handler change a SQL view."""

from collections.abc import Awaitable, Collection, Mapping, Sequence
from functools import lru_cache
from typing import Any, TypeVar

from sqlalchemy import CursorResult, Executable, Table, text
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.asyncio import AsyncConnection
from sqlalchemy.sql.elements import TextClause

from calliope.domain.projections.sql import mapped
from calliope.domain.projections.sql.objects import Changes, Objects

T = TypeVar("T")


class SqlTransaction:
    """The transaction of one batch. All its changes are committed together with the offset, or none are.

    Use `write` for statements whose result is not needed. Consecutive writes with the same statement are sent together,
    which is many times faster. `execute` first sends the earlier writes and then its own statement, so it sees their
    effects.

    In a view of mapped classes, `add`, `get`, `fetch` and `delete` work with objects. Their changes are sent when the
    handler returns, at the latest. A change that cannot be stored raises SQLAlchemy's `InvalidRequestError`.

    Args:
        connection: a connection with an open transaction.
        tables: the tables of a view of mapped classes.
    """

    def __init__(self, connection: AsyncConnection, tables: Collection[Table] = ()) -> None:
        self._connection = connection
        self._tables = tables
        self._queue: list[tuple[Executable, list[Mapping[str, Any]]] | Changes] = []
        self._objects: Objects | None = None
        self._failure: BaseException | None = None

    def write(self, statement: str | Executable, /, **values: Any) -> None:
        """Queue a statement. It is sent, in order, before the batch is committed.

        Args:
            statement: SQL with `:names`, or a SQLAlchemy statement. Keep the latter in a constant: writes are sent
                together only if their statement is the same object or the same text.
            values: the values of the names.
        """
        executable = _text(statement) if isinstance(statement, str) else statement
        if self._objects is not None:
            self._objects.before_statement()
        last = self._queue[-1] if self._queue else None
        if isinstance(last, tuple) and last[0] is executable:
            last[1].append(values)
        else:
            self._queue.append((executable, [values]))

    async def execute(self, statement: str | Executable, /, **values: Any) -> CursorResult[Any]:
        """Send all queued statements, then this one, and return its result."""
        executable = _text(statement) if isinstance(statement, str) else statement
        return await (await self.connection()).execute(executable, values)

    async def connection(self) -> AsyncConnection:
        """Return SQLAlchemy's connection, for everything else. Do not end its transaction."""
        if self._objects is not None:
            self._objects.before_statement()
        await self.flush()
        return self._connection

    def add(self, new: object, /) -> None:
        """Queue a new object of a mapped class, with the new objects in its relationships."""
        self._own_objects().add(new)

    async def get(self, kind: type[T], key: Any, /) -> T | None:
        """Return the object with a primary key, with its relationships; None if there is none."""
        await self.flush()
        found: T | None = await self._own_objects().load(lambda own, stale: mapped.get(own, kind, key, refresh=stale))
        return found

    async def fetch(self, query: str | Executable, /, **values: Any) -> Sequence[Any]:
        """Return the objects or rows of a query, as `SqlView.fetch` does. It sees the changes of this batch."""
        if isinstance(query, str) or not self._tables or not query.is_select:
            return (await self.execute(query, **values)).fetchall()
        await self.flush()
        return await self._own_objects().load(lambda own, stale: mapped.fetch(own, query, values, refresh=stale))

    async def delete(self, old: object, /) -> None:
        """Delete an object that this handler has loaded or added, and those to which the deletion cascades."""
        await self.flush()
        await self._own_objects().delete(old)
        await self.flush()

    async def flush(self) -> None:
        """Send the queued statements and the changes of objects."""
        if self._failure is not None:
            raise InvalidRequestError(
                "changes of objects could not be stored, and the handler caught that error; the batch is rolled back."
                " Use `rows.get` to find out whether an object exists"
            ) from self._failure
        if self._objects is not None:
            self._objects.notice_changes_in_place()
        queue = self._queue.copy()
        self._queue.clear()
        try:
            for step in queue:
                if isinstance(step, Changes):
                    await self._own_objects().store(step)
                else:
                    statement, rows = step
                    await self._connection.execute(statement, rows[0] if len(rows) == 1 else rows)
        except BaseException as error:
            if any(isinstance(step, Changes) for step in queue):  # a session that fails rolls back the whole batch
                self._failure = error
            raise

    def _after_handler(self) -> Awaitable[None] | None:
        return None if self._objects is None else self._finish()

    async def _finish(self) -> None:
        await self.flush()
        self._release()

    def _release(self) -> None:
        objects, self._objects = self._objects, None
        if objects is not None:
            objects.close()

    def _own_objects(self) -> Objects:
        if not self._tables:
            raise TypeError("this view has no mapped classes: pass them to it, as in SqlView(database, Order)")
        if self._objects is None:
            self._objects = Objects(self._connection, self._tables, self._queue, self.flush)
        return self._objects


@lru_cache(maxsize=256)
def _text(statement: str) -> TextClause:
    return text(statement)
