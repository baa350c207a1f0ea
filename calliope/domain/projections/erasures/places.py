"""Where a view is stored. It never shares a journal's file.

A *place* is the text of a tuple:

    a file     host, device, inode of the folder, path
    a server   its start or its client, dialect, server, database, schema

The first two values can change while the view stays, as in a new container. A clone of a disk differs only in these.

On PostgreSQL, the dialect is followed by the oid of the table of offsets, unless an earlier release wrote the place.
`pg_upgrade` gives the server another identifier, but keeps that oid. A dump gives the table a new oid, but on a fresh
server that is often the same number. So equal oids do not prove an upgrade, and a worker that still finds the view in
the old place corrects the guess (`report_places.py`).
"""

import os
import platform
from ast import literal_eval
from pathlib import Path
from typing import Any

from calliope.domain.sqlite_files import is_journal_or_keys
from calliope.stores.files import exists


def file_for_view(path: Path) -> Path:
    """Return the path itself or, if it is a journal or has keys, the file next to it that holds its views."""
    return Path(f"{os.path.realpath(path)}-views") if is_journal_or_keys(path) else path


def place_of(path: Path) -> str:
    """Return a text that only files at this path on this machine have. Containers may share a host name and paths."""
    real = Path(os.path.realpath(path))
    folder = real.parent.stat()
    return ascii((platform.node(), folder.st_dev, folder.st_ino, str(real)))


def lasting(place: str) -> tuple[Any, ...]:
    """Return the values of a place that stay as long as the view does; none if the place is unknown."""
    try:
        return tuple(literal_eval(place)[2:])
    except SyntaxError, TypeError, ValueError:
        return ()


def has_file(place: str) -> bool | None:
    """Return whether the file of a place exists; None if this machine cannot tell."""
    try:
        _, name = lasting(place)
        here, is_there = place_of(Path(name)), exists(name)
    except OSError, ValueError:
        return None
    return is_there if here == place or (is_there and lasting(here) == lasting(place)) else None


def is_on_this_host(place: str) -> bool:
    """Return whether a place is that of a file on a machine with this host name."""
    return len(lasting(place)) == 2 and literal_eval(place)[0] == platform.node()


def is_on_server(place: str) -> bool:
    """Return whether a place is that of a database on a server."""
    return len(lasting(place)) == 3


def upgraded_at(old: str, new: str) -> float | None:
    """Return when the server of a place started, in Unix time, if `pg_upgrade` may have made it from an older place."""
    if not (is_on_server(old) and is_on_server(new)):
        return None
    (_, table, _, *names), (started, new_table, _, *new_names) = literal_eval(old), literal_eval(new)
    return float(started) if table.startswith("postgresql ") and (table, names) == (new_table, new_names) else None


def shown(place: str) -> str:
    """Return a place in words."""
    match lasting(place):
        case (_, path):
            return f"{path} on {literal_eval(place)[0]}"
        case (server, database, schema):
            return f"database {database}" + (schema and f", schema {schema}") + (server and f", server {server}")
    return place or "an unknown place"
