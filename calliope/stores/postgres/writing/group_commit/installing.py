"""Adds the table and the routines of group commit, and says why a session cannot use them."""

from typing import NamedTuple

import psycopg
from psycopg.sql import SQL

from calliope.stores.postgres.additions import create_with_grants
from calliope.stores.postgres.client.errors import is_lost
from calliope.stores.postgres.client.rows import Connection, fetched
from calliope.stores.postgres.writing.group_commit.definitions import DEFINITIONS, ROUTINES, TABLE
from calliope.stores.postgres.writing.lock import MAY_QUEUE, QUEUE_FUNCTIONS

_RIGHTS = ("SELECT", "INSERT", "UPDATE", "DELETE")

_GRANTS = {
    "SELECT": SQL(f"GRANT SELECT ON {TABLE} TO {{}}"),  # pg_dump needs it
    "INSERT": SQL(f"GRANT {', '.join(_RIGHTS)} ON {TABLE} TO {{}}"),
}

_STATE = f"""
SELECT quote_ident(current_user), relnamespace::regnamespace::text,
    offers IS NOT NULL AND routines.count = cardinality(%(routines)s::name[]),
    pg_has_role(relowner, 'USAGE') AND current_setting('transaction_read_only') = 'off',
    (SELECT bool_and(has_table_privilege(offers, needed)) FROM unnest(%(rights)s::text[]) AS needed),
    routines.may_execute, {MAY_QUEUE}
FROM pg_class, to_regclass('{TABLE}') AS offers, LATERAL (
    SELECT count(*), bool_and(has_function_privilege(pg_proc.oid, 'EXECUTE')) AS may_execute
    FROM pg_proc WHERE proname = ANY (%(routines)s::name[]) AND pronamespace = relnamespace
) AS routines WHERE pg_class.oid = 'journal'::regclass
"""

_ACT_AS_OWNER = (
    "SELECT set_config('role', pg_get_userbyid(relowner), true) FROM pg_class WHERE oid = 'journal'::regclass"
)


class _State(NamedTuple):
    role: str
    schema: str
    is_installed: bool
    may_install: bool
    may_use_table: bool
    may_execute: bool
    may_queue: bool


def install_or_explain(connection: Connection) -> str:
    """Add the definitions if they are missing and the role owns the journal; return what is wrong, with its remedy.

    They belong to the journal's owner, also if a superuser adds them. Otherwise the owner could not restore its dumps.

    Returns:
        An empty text if this session can make offers.
    """
    try:
        state, refusal = _state(connection), ""
    except psycopg.errors.InsufficientPrivilege as error:
        return f"the role cannot read the server's catalog ({error.diag.message_primary}); grant that right"
    if not state.is_installed and state.may_install:
        refusal = _install(connection)
        state = _state(connection)  # another process may have been faster
    if not state.is_installed:
        if refusal:
            return f"its table and routines could not be added ({refusal}); remove that cause"
        return "its table or a routine is missing; open the journal once with this parameter as the owner of its tables"
    routines = ", ".join([f"{state.schema}.{name}" for name in ROUTINES])
    needed = {
        f"{', '.join(_RIGHTS)} ON {state.schema}.{TABLE}": state.may_use_table,
        f"EXECUTE ON ROUTINE {routines}": state.may_execute,
        f"EXECUTE ON FUNCTION {', '.join(QUEUE_FUNCTIONS)}": state.may_queue,
    }
    grants = [f"GRANT {right} TO {state.role}" for right, has in needed.items() if not has]
    return f"the role lacks rights; as the owner, run: {'; '.join(grants)}" if grants else ""


def _state(connection: Connection) -> _State:
    return _State._make(fetched(connection, _STATE, {"routines": list(ROUTINES), "rights": list(_RIGHTS)})[0])


def _install(connection: Connection) -> str:
    """Return why the server has refused, or an empty text. This takes no lock that writers need."""
    try:
        with connection.transaction():
            connection.execute(_ACT_AS_OWNER)
            create_with_grants(connection, DEFINITIONS, _GRANTS)
    except psycopg.Error as error:  # a missing right, an event trigger, or the remains of a partial removal
        if is_lost(error):
            raise
        return error.diag.message_primary or type(error).__name__
    return ""
