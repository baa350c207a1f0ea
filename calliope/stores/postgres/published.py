"""Gives tables without a primary key a replica identity, so that they work in a publication.

PostgreSQL refuses each UPDATE and DELETE on a published table that has none
(https://www.postgresql.org/docs/current/logical-replication-publication.html). New tables are created with one. Those
of earlier releases get it here. They have one row, so the whole row can be the identity.
"""

import logging

from psycopg import errors

from calliope.stores.postgres.client.rows import Connection

LOCK_MILLISECONDS = 250
"""How long the change waits for a table. Writers wait behind it, and a running dump would keep it waiting for long."""

_WITHOUT_IDENTITY = """
SELECT format('ALTER TABLE %%I.%%I REPLICA IDENTITY FULL', nspname, relname), pg_has_role(relowner, 'USAGE'),
    EXISTS (SELECT FROM pg_publication_tables JOIN pg_publication USING (pubname)
        WHERE schemaname = nspname AND tablename = relname AND pubupdate)
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE nspname = current_schema() AND relname = ANY (%s::text[]) AND relreplident = 'd'
    AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)
    AND current_setting('transaction_read_only') = 'off'
ORDER BY relname
"""

_logger = logging.getLogger(__name__)


def add_replica_identities(connection: Connection, shown: str, *tables: str) -> None:
    """Give tables a replica identity if they lack one. Warn if that is not possible now and a publication needs it.

    Args:
        connection: has no open transaction.
        shown: names the store in the warning.
        tables: names in the connection's schema; missing tables are left out.
    """
    for statement, is_owner, is_published in connection.execute(_WITHOUT_IDENTITY, (list(tables),)).fetchall():
        obstacle = _try_to_run(connection, str(statement)) if is_owner else "this role does not own it"
        if obstacle and is_published:
            _logger.warning(
                "%s: a published table has no replica identity, so PostgreSQL refuses to update it. It was not changed,"
                " because %s. Run as its owner: %s",
                shown,
                obstacle,
                statement,
            )


def _try_to_run(connection: Connection, statement: str) -> str:
    """Return why the statement could not run; empty if it ran. It locks only one table, so it causes no deadlock."""
    try:
        with connection.transaction():
            connection.execute(f"SET LOCAL lock_timeout = {LOCK_MILLISECONDS}".encode())
            connection.execute(statement.encode())
    except errors.LockNotAvailable, errors.QueryCanceled, errors.DeadlockDetected:
        return "another session kept it locked"
    except (errors.InsufficientPrivilege, errors.RaiseException) as error:  # an event trigger may forbid all DDL
        return f"the server refused that ({error.diag.message_primary})"
    return ""
