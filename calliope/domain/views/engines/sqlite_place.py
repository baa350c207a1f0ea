"""`SqlitePlace`: the SQLite database of a view that opens its own connections; and which views are open."""

import os
import re
import shutil
import tempfile
from hashlib import blake2s
from pathlib import Path
from typing import Any, Protocol

from sqlalchemy import Engine

from calliope.domain.projections.erasures.places import file_for_view
from calliope.domain.views.engines.sqlite_driver import is_shared_memory
from calliope.errors import StorageError
from calliope.runtime.forks import fork_count
from calliope.runtime.shown_url import without_password
from calliope.stores.postgres.client.lent import is_of_django

IN_MEMORY = "memory://"

_open_views: dict[object, tuple[int, str | None]] = {}
"""For each open view: the `fork_count` of the process that opened it, and its SQLite file."""


class DjangoConnection(Protocol):
    """`django.db.connection`, or one of `connections`."""

    @property
    def vendor(self) -> str:
        """The kind of database."""
        ...


class SqlitePlace:
    """A file, Django's test database in memory, or for "memory://" a temporary file, which behaves like any other.

    Args:
        database: a path, a URL, a synchronous engine, or a connection of Django.

    Raises:
        ValueError: it names no such database.

    Attributes:
        path: the file, or the URI of the database in memory. None while "memory://" is not open.
    """

    def __init__(self, database: Any) -> None:
        self._django = database if is_of_django(database) else None
        self._is_temporary = database == IN_MEMORY
        self._folder: Path | None = None
        self.path = None if self._is_temporary or self._django is not None else _path_of(database)

    def open(self) -> Path:
        """Return the path. Django's settings are read only now, because its test runner changes them."""
        if self._django is not None:
            self.path = _path_of(self._django)
        if self.path is None or is_shared_memory(self.path):
            self._folder = Path(tempfile.mkdtemp(prefix="calliope-view-"))
            self.path = self.path or self._folder / "view.db"
        else:
            self.path = file_for_view(self.path)
        return self.path

    def close(self) -> None:
        """Remove the temporary files."""
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)
        self._folder, self.path = None, None if self._is_temporary else self.path

    def beside(self, path: Path, name: str) -> Path:
        """Return the file in which a projection rebuilds the view at a path."""
        return path_beside(path if self._folder is None else self._folder / "view.db", name)


def path_beside(path: Path, name: str) -> Path:
    """Return the file in which a projection rebuilds the view in a file."""
    return path.with_name(f"{path.name}-rebuild-{blake2s(name.encode(), digest_size=4).hexdigest()}")


def _path_of(database: Any) -> Path:
    if isinstance(database, Engine):
        is_file = database.dialect.name == "sqlite" and "uri" not in database.url.query
        shown, path = str(database.url), (database.url.database or "") if is_file else ""
    elif is_of_django(database):
        shown = os.fspath(database.settings_dict["NAME"])
        is_file = database.vendor == "sqlite" and (not shown.startswith("file:") or is_shared_memory(shown))
        path = shown if is_file else ""
    else:
        # A driver's options are refused below, because they would become a part of the file's name.
        path = re.sub(r"^sqlite(\+(aio|py)sqlite(?!.*\?))?:///", "", str(database))
        shown = without_password(str(database))
    if path in ("", ":memory:") or "://" in path:
        raise ValueError(
            f"{shown!r} is not the path of a SQLite file or a PostgreSQL URL; pass {IN_MEMORY!r} in a test, or an"
            " AsyncEngine for another database"
        )
    return Path(path) if is_shared_memory(path) else Path(path).absolute()


def note_opening(view: object, path: Path | None) -> None:
    """Refuse what a parent process had open: its connections are not ours, and SQLite would take no locks."""
    file = None if path is None else os.path.realpath(path)
    for earlier, (forks, other) in _open_views.copy().items():
        if forks != fork_count() and (earlier is view or (file is not None and file == other)):
            raise StorageError(
                f"this process was forked while its parent had the view {file or 'in this database'} open, so it"
                " cannot open that view; close the view before the fork, or use multiprocessing's method 'spawn'"
            )
    _open_views[view] = fork_count(), file


def note_closing(view: object) -> None:
    """Forget a view."""
    _open_views.pop(view, None)


def is_open_here(view: object) -> bool:
    """Return whether this process has opened a view, and not closed it."""
    return view in _open_views and _open_views[view][0] == fork_count()
