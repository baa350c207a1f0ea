"""Warns when Python opens a root as a type that does not fit its content.

Yjs stores no type for a root. With the wrong one, Python reads nothing, and editors do not show what it writes.
"""

import logging
from functools import lru_cache
from typing import Any

from pycrdt import Array, Doc, Map, Text, XmlElement, XmlFragment, XmlText

_log = logging.getLogger("calliope.web.documents")


def check_root(doc: Doc[Any], key: str, opened: Any) -> None:
    """Log once if a root that was just opened has the content of other types."""
    fitting = _types_of_sequence(doc, key) + ((Map,) if len(_view(doc, key, Map)) else ())
    if fitting and not isinstance(opened, fitting):
        _warn(key, type(opened).__name__, fitting[0].__name__)


def _types_of_sequence(doc: Doc[Any], key: str) -> tuple[type, ...]:
    if not len(text := _view(doc, key, Text)):
        return ()
    if str(text):
        return (Text,)
    if isinstance(first := _view(doc, key, Array)[0], XmlElement):
        return (XmlFragment,)
    if isinstance(first, XmlText):  # Slate and Lexical embed these in a text
        return XmlFragment, Text
    return (Array,) if hasattr(first, "is_integrated") or not text.diff() else (Text,)


def _view(doc: Doc[Any], key: str, kind: type) -> Any:
    """Return a root as another type. The root keeps the type as which it was first opened."""
    Doc.__setitem__(doc, key, view := kind())
    return view


@lru_cache(1024)
def _warn(key: str, opened: str, fitting: str) -> None:
    _log.warning(
        "the root %.100r is opened as %s, but has the content of %s. So it reads wrongly, and editors do not show its"
        " changes; use doc.get(key, type=%s)",
        key,
        opened,
        fitting,
        fitting,
    )
