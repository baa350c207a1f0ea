"""Keeps the paths of a server's files out of the errors that it shows. A hub does so for its customers."""

import os
import re

import msgspec
from aiohttp import web

from replication.http_api.answers import encoded

HIDDEN_FOLDER = web.AppKey("hidden_folder", str)
"""The folder of the server's files. An application with this key shows no paths."""

_REPORTS = ("/erasures", "/ui/data/")
"""How the routes begin that can list earlier errors …"""

_OWN_DATA = ("/ui/data/events", "/ui/data/stream", "/ui/data/key", "/ui/data/value")
"""… except those that show the caller's events and values."""

_ERROR_FIELDS = ("error", "key_error", "rebuild_error", "rebuild_refusal", "traceback", "problem", "forks")

_PART = r"""[^\s'"():,;]"""

_BLANKS = rf"(?: (?!/){_PART}+){{0,3}}? (?!/)"
"""The words in a name with blanks, up to the last one. That one has a separator or an extension."""

_REST = rf"{_PART}*(?:{_BLANKS}(?:\(\w+\)[/\\]|{_PART}+?(?:[/\\]|\.[A-Za-z])){_PART}*)*"


def without_paths(text: str, folder: str | os.PathLike[str]) -> str:
    """Return a text with "…" for each absolute path. In doubt, words after a path count as a part of it."""
    known = "|".join(map(re.escape, sorted({os.fspath(folder), os.path.realpath(folder)}, key=len, reverse=True)))
    start = rf"(?:{known}|/{_PART}+/|/{_PART}+{_BLANKS}{_PART}+/|[A-Za-z]:\\)"
    return re.sub(rf"""(?<=(['"])){start}.*?(?=\1)|(?<![\w/]){start}{_REST}""", "…", text)


def shown_error(app: web.Application, text: str) -> str:
    """Return the text of an error as the caller may read it."""
    return without_paths(text, app[HIDDEN_FOLDER]) if HIDDEN_FOLDER in app else text


def hide_paths(request: web.Request, response: web.StreamResponse) -> None:
    """Remove the paths from the errors in an answer. The caller's own data and mistakes stay as they are."""
    is_report = request.path.startswith(_REPORTS) and not request.path.startswith(_OWN_DATA)
    may_have_paths = response.status >= 500 or response.status == 410 or is_report
    if may_have_paths and isinstance(response, web.Response) and isinstance(response.body, bytes):
        response.body = encoded(_shown(request, msgspec.json.decode(response.body), ""))


def _shown(request: web.Request, value: object, field: str) -> object:
    if isinstance(value, dict) and field != "data":
        return {name: _shown(request, each, name) for name, each in value.items()}
    if isinstance(value, list):
        return [_shown(request, each, field) for each in value]
    return shown_error(request.app, value) if isinstance(value, str) and field in _ERROR_FIELDS else value
