"""Where a view is stored when it is given the URL of a journal. It never shares a journal's file."""

import os
import platform
from ast import literal_eval
from pathlib import Path

from calliope.domain.sqlite_files import is_journal_or_keys


def file_for_view(path: Path) -> Path:
    """Return the path itself or, if it is a journal or has keys, the file next to it that holds its views."""
    return Path(f"{os.path.realpath(path)}-views") if is_journal_or_keys(path) else path


def place_of(path: Path) -> str:
    """Return a text that only files at this path on this machine have. Containers may share a host name and paths."""
    real = Path(os.path.realpath(path))
    folder = real.parent.stat()
    return ascii((platform.node(), folder.st_dev, folder.st_ino, str(real)))


def has_file(place: str) -> bool:
    """Return whether a text of `place_of` names a file that exists on this machine."""
    try:
        _, _, _, name = literal_eval(place)
        return Path(name).exists() and place_of(Path(name)) == place
    except (OSError, SyntaxError, TypeError, ValueError):  # a target of the user's has other texts
        return False
