"""What a user of Loro would build: one document for each record, in a SQLite row with columns for queries.

Each task is one durable commit. A new device reads the documents without a network.
"""

# mypy: disable-error-code="no-untyped-call"

import json
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from uuid import uuid4

from loro import ExportMode, LoroDoc

_PLAIN = ("site", "inspector", "due", "status", "score", "address")


def insert(path: Path, records: Iterable[dict[str, Any]]) -> None:
    """Make a document of each record, and store all."""
    _store(path, (_row(str(uuid4()), _document(record), record) for record in records))


def receive(source: Path, path: Path) -> None:
    """Fill a new file from the documents in another. Rebuilding the columns is the same work."""
    with closing(sqlite3.connect(source)) as connection:
        rows = connection.execute("SELECT id, document FROM inspections")
        _store(path, (_row(each, document, _record(document)) for each, document in rows))


def _document(record: dict[str, Any]) -> bytes:
    document = LoroDoc()
    fields, checklist = document.get_map("fields"), document.get_map("checklist")
    for name in _PLAIN:
        fields.insert(name, record[name])
    for name, value in record["checklist"].items():
        checklist.insert(name, value)
    document.get_text("notes").insert(0, record["notes"])
    document.commit()
    return document.export(ExportMode.Snapshot())


def _record(stored: bytes) -> Any:
    document = LoroDoc()
    document.import_(stored)
    value: Any = document.get_deep_value()
    return value["fields"] | value


def _row(record_id: str, document: bytes, record: dict[str, Any]) -> tuple[Any, ...]:
    return record_id, *(record[name] for name in _PLAIN), json.dumps(record["checklist"]), record["notes"], document


def _store(path: Path, rows: Iterator[tuple[Any, ...]]) -> None:
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
            f" CREATE TABLE inspections (id TEXT PRIMARY KEY, {', '.join(_PLAIN)}, checklist, notes, document);"
            " CREATE INDEX by_status ON inspections (status, due, id)"
        )
        connection.executemany("INSERT INTO inspections VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
