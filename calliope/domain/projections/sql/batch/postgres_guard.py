"""`PostgresGuard`: notices that a handler has ended the transaction of its batch in SQL or through the driver.

The lock of the projection's row shows that the transaction is still the first one. If it is not, the server tells
whether that one was committed. In a rebuild, a handler can end it only through SQLAlchemy, which then sets the search
path again. The locks of a rebuild's batch also show whether it has changed a table that is in use.
"""

import re
from contextlib import suppress

from sqlalchemy import Boolean, Connection, bindparam, literal_column, select, text
from sqlalchemy.exc import DBAPIError, InvalidRequestError, SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.guard import ROLLED_BACK, BatchGuard
from calliope.domain.projections.sql.offsets import OFFSETS, Entry
from calliope.domain.projections.sql.postgres import schema_beside
from calliope.stores.postgres.client.outages import sqlstate_of

_IN_FAILED_TRANSACTION = "25P02"

_IS_COMMIT = re.compile(r"\s*(?:COMMIT|END)\b", re.IGNORECASE).match
_IS_ROLLBACK = re.compile(r"\s*(?:ABORT|ROLLBACK)\b(?![^;]*\bTO\b)", re.IGNORECASE).match

# `xmax` has the lower 32 bits of the id of the transaction that has locked a row.
_HAS_LOCK = select(literal_column("xmax::text = (txid_current() & 4294967295)::text", Boolean)).where(
    OFFSETS.c.name == bindparam("name")
)
_IS_COMMITTED = text("SELECT txid_status(:id) = 'committed'")

_MAY_SEE_LOCKS = text(
    "SELECT has_table_privilege('pg_locks', 'SELECT') AND has_function_privilege('pg_lock_status()', 'EXECUTE')"
)
# The action of a foreign key locks a table also if it changes no row.
_LOCKED_TABLES = text("""
    WITH own AS (SELECT relation, mode, mode = 'RowExclusiveLock' AS writes FROM pg_locks WHERE pid = pg_backend_pid())
    SELECT nspname, relname, own.mode = 'AccessExclusiveLock', own.writes AND NOT EXISTS (
        SELECT FROM pg_constraint JOIN own parent ON parent.relation = confrelid AND parent.writes
        WHERE conrelid = own.relation AND confrelid <> conrelid
    )
    FROM own JOIN pg_class ON pg_class.oid = relation JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relkind IN ('r', 'p')""")

_IN_USE = (
    "a handler, a trigger or a function has changed the table {!r} that is in use, and not that of the rebuild. Name it"
    " without a schema, and leave the search path as it is"
)
_READS_IN_USE = (
    "the rebuild of projection %r has read or altered a table that is in use, in place of its own. Unless that is"
    " intended, name the table without a schema in handlers, triggers and functions, and rebuild again"
)
_OUTSIDE = (
    "the rebuild of projection %r has changed or locked the table {}, which is not among the definitions of its"
    " SqlView. That table keeps its rows, also those of forgotten people, and gets all events again. If the view alone"
    " fills it, pass its definition, and rebuild again"
)
_UNCHECKED = (
    "the rebuild of projection %r cannot check that its handlers leave the tables in use alone, because its role may"
    " not read pg_locks. Grant that, or make sure that they name the view's tables without a schema"
)
_BY_SQL = (
    "a handler must not roll back the transaction of its batch in SQL or through the driver. Use a savepoint:"
    " connection.begin_nested(). Then rebuild the view, which may have kept later writes of this event"
)
_IN_REBUILD = (
    "a handler must not end the transaction of a rebuild, or reset its search path: later statements would reach the"
    " tables that are in use. These may have rows of this event twice, so repair the handler and rebuild again"
)


class PostgresGuard(BatchGuard):
    """`beside` is the schema of a rebuild, or None. `tables` are the names of the view's tables."""

    def __init__(
        self, connection: AsyncConnection, name: str, entry: Entry, beside: str | None, tables: frozenset[str]
    ) -> None:
        super().__init__(connection, name, entry)
        self._beside, self._tables, self._is_rebuild = beside, tables, beside is not None
        self._by_sql = _IN_REBUILD if self._is_rebuild else _BY_SQL
        self._awaits_begin = False  # whether SQLAlchemy has ended a transaction, and begun no other one yet

    async def begin(self, sql: str) -> None:
        """Watch every batch of a rebuild, because a queued statement can reach the tables in use too."""
        if self._is_rebuild:
            await self.watch()

    def _is_idle(self) -> bool:
        if self._connection.dialect.driver == "asyncpg":
            return not self._driver.is_in_transaction()
        return getattr(getattr(self._driver, "info", None), "transaction_status", None) == 0

    def _has_just_ended(self) -> bool:
        return not self._awaits_begin and self._is_idle()

    def _has_changed_unseen(self) -> bool:
        """Return whether the driver has ended a transaction, or has begun one without the search path of a rebuild."""
        return self._is_rebuild and not self._is_idle() if self._awaits_begin else self._is_idle()

    def _check(self, connection: Connection) -> None:
        if self._has_changed_unseen() or not (self._has_ended or self._has_lock(connection)):
            self._settle(connection)
        self._check_tables(connection)

    def _before_statement(self, connection: Connection, statement: str) -> None:
        if self._has_changed_unseen():
            self._settle(connection)
        self._awaits_begin = False
        if self._refusal == self._by_sql or _IS_ROLLBACK(statement) or (self._is_rebuild and _IS_COMMIT(statement)):
            raise InvalidRequestError(self._by_sql)

    def _committing(self, connection: Connection) -> None:
        if self._has_changed_unseen():
            self._settle(connection)
        elif self.has_earlier_events and not self._has_ended:
            is_whole = False
            with suppress(SQLAlchemyError):  # after an error, PostgreSQL takes a commit for a rollback
                is_whole = self._has_lock(connection)
            if not is_whole:
                self._refusal = self._refusal or ROLLED_BACK
        try:
            self._check_tables(connection)
        except DBAPIError as error:
            if sqlstate_of(error) != _IN_FAILED_TRANSACTION:  # whose commit stores nothing
                raise
        self._awaits_begin = True
        super()._committing(connection)

    def _before_rollback(self, connection: Connection) -> None:
        self._awaits_begin = True
        super()._before_rollback(connection)

    def _check_tables(self, connection: Connection) -> None:
        """Refuse a transaction of a rebuild that has changed rows which are in use."""
        if not self._is_rebuild or self._refusal:
            return
        if not connection.scalar(_MAY_SEE_LOCKS):
            self._warn(_UNCHECKED)
            return
        connection.exec_driver_sql("SET CONSTRAINTS ALL IMMEDIATE")  # so deferred triggers run before the check
        locked = []
        for schema, table, is_altered, is_changed in connection.execute(_LOCKED_TABLES):
            if table in self._tables and schema_beside(schema, self._name) == self._beside:
                locked.append((table, is_changed))
            elif (is_changed or is_altered) and schema != self._beside and not schema.startswith("pg_"):
                self._warn(_OUTSIDE.format(repr(f"{schema}.{table}").replace("%", "%%")))
        if changed := [table for table, is_changed in locked if is_changed]:
            self._refusal = _IN_USE.format(changed[0])
        elif locked:
            self._warn(_READS_IN_USE)

    def _has_lock(self, connection: Connection) -> bool:
        return bool(connection.scalar(_HAS_LOCK, {"name": self._name}))

    def _settle(self, connection: Connection) -> None:
        """Accept the end of the transaction if it was a commit."""
        if self._is_idle():  # a driver that has not noticed it would begin no other one
            connection.connection.rollback()
        if not self._is_rebuild and connection.scalar(_IS_COMMITTED, {"id": self.entry.locked_by}):
            self._note_commit()
        else:
            self._has_ended, self._refusal = True, self._by_sql
