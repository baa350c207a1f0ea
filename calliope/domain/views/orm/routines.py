"""`Routines`: what a database does besides the statements that it gets, as its catalog tells.

That is the work of triggers, functions, defaults, rules, updatable views, foreign keys and `ON CONFLICT REPLACE`,
including those from migrations. Each is described as SQL.
A table's name includes its schema unless the search path finds it.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from sqlalchemy import Connection

from calliope.domain.views.tables.definitions import NAME, without_comments

ANYTHING = "EXECUTE"
"""Stands for work that cannot be read, as dynamic SQL does."""

_CHANGES = "INSERT UPDATE DELETE"
_SETS_NEW_COLUMN = re.compile(
    rf"(?i)\bNEW\.({NAME})\s*(?:\[|:?=)|\bINTO\s+((?:STRICT\s+)?[\w.\"]+(?:\s*,\s*[\w.\"]+)*)"
)
_SETS_NEW_ROW = re.compile(r"(?i)\bNEW\s*:?=|\bINTO\s+(?:STRICT\s+)?NEW\b(?!\.)|\bRETURN\s+(?!NEW\b)\S")

_OF_USERS = "oid >= 16384"  # PostgreSQL numbers its own objects below that
_VERSIONS = {
    "sqlite": "PRAGMA schema_version",
    "postgresql": f"""
        SELECT count(*) || ':' || coalesce(sum(made::text::bigint), 0) FROM (
            SELECT xmin FROM pg_trigger UNION ALL SELECT xmin FROM pg_inherits UNION ALL SELECT xmin FROM pg_attrdef
            UNION ALL SELECT xmin FROM pg_proc WHERE {_OF_USERS} UNION ALL SELECT xmin FROM pg_rewrite WHERE {_OF_USERS}
        ) AS entries (made)""",
}
_SQLITE_KEYS = """
    SELECT k."table", k."to", t.name, k."from", k.on_delete, k.on_update
    FROM sqlite_master t, pragma_foreign_key_list(t.name) k WHERE t.type = 'table' AND t.rootpage"""
_KEYS = """
    SELECT confrelid::regclass::text, p.attname, conrelid::regclass::text, c.attname,
        confdeltype::text, confupdtype::text
    FROM pg_constraint JOIN pg_attribute p ON p.attrelid = confrelid AND p.attnum = ANY (confkey)
    JOIN pg_attribute c ON c.attrelid = conrelid AND c.attnum = ANY (conkey) WHERE contype = 'f'"""
_TRIGGERS = """
    SELECT tgrelid::regclass::text, tgtype, lanname, prosrc, encode(tgargs, 'escape'), ARRAY(
        SELECT CASE attgenerated WHEN '' THEN attname::text ELSE '' END FROM pg_attribute
        WHERE attrelid = tgrelid AND attnum = ANY (tgattr)
    ) FROM pg_trigger
    JOIN pg_proc p ON p.oid = tgfoid JOIN pg_language l ON l.oid = prolang WHERE NOT tgisinternal"""
_FUNCTIONS = f"""
    SELECT proname, lanname, CASE prosrc WHEN '' THEN pg_get_functiondef(p.oid) ELSE prosrc END
    FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.{_OF_USERS} AND provolatile <> 'i'"""
_RULES = f"""
    SELECT DISTINCT ev_class::regclass::text, refobjid::regclass::text FROM pg_rewrite r
    JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid AND refclassid = 'pg_class'::regclass
    WHERE r.{_OF_USERS}"""
_DEFAULTS = """
    SELECT adrelid::regclass::text, attname, proname FROM pg_attrdef d
    JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid AND refclassid = 'pg_proc'::regclass
    JOIN pg_proc p ON p.oid = refobjid JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum"""
_VIEWS = {
    "sqlite": "SELECT name FROM sqlite_master WHERE type = 'view'",
    "postgresql": f"""
        SELECT unnest(ARRAY[oid::regclass::text, relnamespace::regnamespace::text || '.' || relname])
        FROM pg_class WHERE relkind = 'v' AND {_OF_USERS}""",
}
_PARTITIONS = """
    SELECT inhparent::regclass::text, inhrelid::regclass::text FROM pg_inherits JOIN pg_class p ON p.oid = inhparent
    WHERE p.relkind IN ('r', 'p')"""


@dataclass(frozen=True)
class Routine:
    """Something that a database does by itself.

    Attributes:
        name: the table whose change starts it, or the function.
        verbs: the changes that start it; empty for a function.
        sql: what it does.
        key: only an assignment to this column starts it.
        through: the column of the foreign key along which it works.
        is_in_row: whether it only alters the row that is being written.
    """

    name: str
    verbs: str
    sql: str
    key: str = ""
    through: str = ""
    is_in_row: bool = False


@dataclass(frozen=True, eq=False)
class Routines:
    """The routines of a database.

    Attributes:
        version: changes with the catalog.
        all: the routines.
        partitions: pairs of tables that share rows.
        views: the names of the SQL views, in lower case.
    """

    version: object = None
    all: tuple[Routine, ...] = ()
    partitions: tuple[tuple[str, str], ...] = ()
    views: frozenset[str] = frozenset()

    def current(self, connection: Connection) -> Routines:
        """Return the routines that a database has now. That is one cheap query if they are still these."""
        dialect = connection.dialect.name
        version = connection.exec_driver_sql(_VERSIONS[dialect]).scalar() if dialect in _VERSIONS else dialect
        if version == self.version:
            return self
        if dialect == "sqlite":
            return Routines(version, tuple(_in_sqlite(connection)), (), _views(connection))
        if dialect == "postgresql":
            partitions = tuple((parent, child) for parent, child in connection.exec_driver_sql(_PARTITIONS))
            with connection.begin_nested() as savepoint:
                found = tuple(_in_postgres(connection))
                savepoint.rollback()  # reading a function's text locks its tables
            return Routines(version, found, partitions, _views(connection))
        return Routines(version)


def _views(connection: Connection) -> frozenset[str]:
    names = connection.exec_driver_sql(_VIEWS[connection.dialect.name])
    return frozenset(name.replace('"', "").lower() for (name,) in names)


def _triggered(routine: Routine, columns: Sequence[str]) -> Iterator[Routine]:
    """Yield the routines of a trigger, given the columns of its `UPDATE OF`."""
    yield from (replace(routine, verbs="UPDATE", key=each) for each in columns)
    if verbs := routine.verbs.replace("UPDATE", "").strip() if columns else routine.verbs:
        yield replace(routine, verbs=verbs)


def _in_sqlite(connection: Connection) -> Iterator[Routine]:
    objects = "SELECT type, tbl_name, coalesce(sql, '') FROM sqlite_master"
    for kind, table, sql in connection.exec_driver_sql(objects):
        if kind == "trigger":
            head, body = re.split(r"(?i)\bBEGIN\b", without_comments(sql), maxsplit=1)
            verbs = " ".join(re.findall(r"\b(?:INSERT|UPDATE|DELETE)\b", head.upper())) or _CHANGES
            columns = re.search(rf"(?i)\bUPDATE\s+OF\s+({NAME}(?:\s*,\s*{NAME})*)", head)
            yield from _triggered(Routine(table, verbs, body), columns[1].split(",") if columns else ())
        elif re.search(r"(?i)\bON\s+CONFLICT\s+REPLACE\b", sql):
            yield Routine(table, "INSERT", f"REPLACE INTO {_quoted(table)}")
            yield Routine(table, "UPDATE", f"DELETE FROM {_quoted(table)}")
    yield from _of_foreign_keys(connection, _SQLITE_KEYS)


def _in_postgres(connection: Connection) -> Iterator[Routine]:
    for table, flags, language, source, arguments, watched in connection.exec_driver_sql(_TRIGGERS):
        verbs = " ".join(verb for verb, bits in (("INSERT", 4), ("DELETE", 8 | 32), ("UPDATE", 16)) if flags & bits)
        yield from _triggered(Routine(table, verbs, body := _body(language, source)), watched)
        if flags & 3 == 3 and (verbs := verbs.replace("DELETE", "").strip()):  # BEFORE … FOR EACH ROW
            # A compiled trigger, such as moddatetime, gets its columns as arguments.
            columns = map("".join, _SETS_NEW_COLUMN.findall(body)) if body else arguments.split("\\000")
            sql = f"UPDATE {_quoted(table)} SET ({', '.join(columns)}) = NULL"
            sql = f"REPLACE {_quoted(table)}" if _SETS_NEW_ROW.search(body) else sql
            yield from _triggered(Routine(table, verbs, sql, is_in_row=True), watched)
    for table, column, function in connection.exec_driver_sql(_DEFAULTS):
        yield from _triggered(Routine(table, "INSERT UPDATE", f"SELECT {_quoted(function)}()"), [column])
    for name, language, source in connection.exec_driver_sql(_FUNCTIONS):
        if body := _body(language, source or ""):
            yield Routine(name, "", body)
    for view, table in connection.exec_driver_sql(_RULES):  # a view may give the columns other names
        yield Routine(view, _CHANGES, f"REPLACE INTO {_quoted(table)}; UPDATE {_quoted(table)}")
    yield from _of_foreign_keys(connection, _KEYS)


def _of_foreign_keys(connection: Connection, query: str) -> Iterator[Routine]:
    idle = ("NO ACTION", "RESTRICT", "a", "r")
    for parent, key, child, column, on_delete, on_update in connection.exec_driver_sql(query).all():
        update = f"UPDATE {_quoted(child)} SET {_quoted(column)} = NULL"
        if on_delete not in idle:
            sql = f"DELETE FROM {_quoted(child)}" if on_delete in ("CASCADE", "c") else update
            yield Routine(parent, "DELETE", sql, through=column)
        if on_update not in idle:
            yield Routine(parent, "UPDATE", update, key=key or "", through=column)


def _body(language: str, source: str) -> str:
    if language in ("c", "internal"):
        return ""
    return without_comments(source) if language in ("sql", "plpgsql") else ANYTHING


def _quoted(name: str) -> str:
    return '"' + name.replace('"', " ") + '"'
