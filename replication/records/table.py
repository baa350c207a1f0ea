"""`Table`: the SQL table of a collection. Its rows tell which kinds of times a query can compare with it."""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, time
from hashlib import sha256
from typing import Any

import apsw

from replication.records.classes import within
from replication.records.columns import TIME_KINDS, affinity_of, types_of
from replication.records.fields import Field
from replication.records.queries import IN_JSON, Query, quoted

_LOOKS_LIKE_A_TIME = "(tree.atom GLOB '[0-9][0-9][0-9][0-9]-??-??*' OR tree.atom GLOB '??:??:??.??????')"


class Table:
    """The table of a collection.

    Attributes:
        name: its name.
        sql: the statements that create it.
        digest: changes with these statements, and with the description of the class.
        times: the fields that hold dates or times, in lower case.
        nested_times: the fields that hold them inside their JSON, in lower case.
    """

    def __init__(self, name: str, fields: Sequence[Field], indexes: Sequence[Sequence[str]], description: str) -> None:
        self.name = name
        times = [field.name for field in fields if any(map(_is_time, types_of(field.hint)))]
        self.times = [name.lower() for name in times]
        nested = [field.name for field in fields if field.name not in times and any(map(_is_time, within(field.hint)))]
        self.nested_times = [name.lower() for name in nested]
        columns = "".join(f"{quoted(field.name)} {affinity_of(field.hint)}, " for field in fields)
        keys = [", ".join([*map(quoted, names), "id"]) for names in indexes]
        keys += [f"length({quoted(field)})" for field in times]  # tells at once which kinds of times there are
        self.sql = f"CREATE TABLE {quoted(name)} (id TEXT PRIMARY KEY, {columns}_conflict INTEGER, _json TEXT);"
        for number, key in enumerate(keys):
            self.sql += f"CREATE INDEX {quoted(f'_{name} {number}')} ON {quoted(name)} ({key});"
        self.digest = sha256(f"{self.sql}{description}".encode(errors="backslashreplace")).digest()


def _is_time(kind: Any) -> bool:
    # The types of pydantic, such as `AwareDatetime`, are no subclasses of these.
    return isinstance(kind, type) and (kind in (date, datetime, time) or kind.__name__.endswith(("Date", "Datetime")))


def check_times(reader: apsw.Connection, query: Query, tables: Sequence[Table]) -> None:
    """Raise `ValueError` if a query compares a parameter with times of another kind, which SQLite does as text."""
    for name, parameter, length in query.times:
        for field, found in _other_kinds(reader, query, tables, name, length):
            raise ValueError(
                f":{parameter} is {TIME_KINDS.get(length, 'neither a date nor a datetime')}, but a record has"
                f" {TIME_KINDS[found]} in {field}, and these cannot be compared. Pass a value of that kind;"
                " SQL's date(…) gives the date of a datetime"
            )


def _other_kinds(
    reader: apsw.Connection, query: Query, tables: Sequence[Table], name: str, length: int
) -> Iterator[tuple[str, int]]:
    others = ", ".join(str(each) for each in TIME_KINDS if each != length)
    if name != IN_JSON:
        owner, _, field = name.rpartition(".")
        size = f"length({quoted(field)})"
        for table in [table for table in tables if table.name.lower() == owner] or tables:
            sql = f"SELECT {size} FROM {quoted(table.name)} WHERE {size} IN ({others}) LIMIT 1"
            if field in table.times and (found := reader.execute(sql).get) is not None:
                yield field, found
    elif length:  # the path is not known here, so it is enough that the JSON has this kind somewhere
        selects = {
            field: f"SELECT length(tree.atom) FROM {quoted(table.name)} AS own, json_tree(own.{quoted(field)}) AS tree"
            f" WHERE {_LOOKS_LIKE_A_TIME} AND length(tree.atom)"
            for table in tables
            for field in query.names.intersection(table.nested_times)
        }
        if not any(reader.execute(f"{sql} = {length} LIMIT 1").get for sql in selects.values()):
            for field, sql in selects.items():
                if (found := reader.execute(f"{sql} IN ({others}) LIMIT 1").get) is not None:
                    yield field, found
