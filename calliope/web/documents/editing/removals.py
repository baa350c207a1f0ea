"""Refuses the use of a shared type that an `edit` block has removed from its document.

Such a type reads as empty and drops what is written to it. So a program that moves or sorts entries would store empty
ones. pycrdt cannot say whether a type is removed, so each type remembers its parent and its place there.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any, TypeGuard

from calliope.web.documents.errors import DocumentError

# isort: split
from pycrdt import Array, Doc, Map, ReadTransaction, StickyIndex, Text, UndoManager, XmlElement, XmlFragment, XmlText

_TYPES = Array, Map, Text, XmlElement, XmlFragment, XmlText
_Children = type(XmlFragment().children)


class WatchedDoc(Doc[Any]):
    """A `Doc` whose removed types raise `DocumentError`. It needs `skip_gc`.

    Attributes:
        removals: grows with each change that may remove a type. A type is checked again only after that.
        replaced_at: for the path of each key of a map, `removals` when the key last lost its value.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.removals = 0
        self.replaced_at: dict[object, int] = {}

    def __getitem__(self, key: str) -> Any:
        """See `Doc`."""
        if (root := super().__getitem__(key)) is not None:
            root.path = key
        return root

    def __setitem__(self, key: str, value: Any) -> None:
        """See `Doc`."""
        super().__setitem__(key, value)
        value.path = key


def size_of(shared: Any) -> int:
    """Return how many keys, elements, children or bytes a shared type has."""
    return len(getattr(shared, "children", shared))


def _is_watching(doc: Any) -> TypeGuard[WatchedDoc]:
    """An observer has a transaction that only reads, and pycrdt panics at a sticky index in it."""
    return isinstance(doc, WatchedDoc) and not isinstance(doc.transaction(), ReadTransaction)


def _check(shared: Any) -> None:
    doc = shared.doc
    if not _is_watching(doc) or (before := getattr(shared, "checked_at", 0)) == doc.removals:
        return
    shared.checked_at = doc.removals  # the check uses the type too
    try:
        if not size_of(shared) and (doc.replaced_at.get(_path_of(shared), 0) > before or not _is_in_place(shared)):
            raise DocumentError(
                f"this {type(shared).__name__} was removed from the document, and its content with it; read the "
                "content first, for example with to_py(), and remove it afterwards"
            )
    except DocumentError:  # also from a removed parent
        shared.checked_at = before
        raise


def _path_of(shared: Any) -> object:
    """Python has a new object for a type each time it gets it. Two with the same path were at the same place."""
    return vars(shared).setdefault("path", object())


def _is_in_place(shared: Any) -> bool:
    """Return whether the parent of an empty type has it, or has an empty type of its class under its key."""
    parent = getattr(shared, "holder", None)
    if isinstance(parent, Map):
        return type(present := parent.get(shared.path[1])) is type(shared) and not size_of(present)
    if isinstance(parent, Array):
        index = StickyIndex.decode(shared.path[1], parent).get_index()
        return index < len(parent) and parent.sticky_index(index).encode() == bytes(shared.path[1])
    if isinstance(parent, Text | XmlText):
        return _may_be_embedded(shared, parent)
    if not isinstance(parent := getattr(shared, "parent", None), XmlElement | XmlFragment):
        return True
    with parent.doc.transaction() as transaction:  # `parent.children` would wrap each sibling
        return shared.integrated in parent.integrated.children(transaction._txn)  # noqa: SLF001 - pycrdt's own call


def _may_be_embedded(shared: Any, text: Text | XmlText) -> bool:
    """Return whether a text has an empty embed of this class. pycrdt can only tell those of XML apart."""
    alike = [piece for piece, _ in text.diff() if type(piece) is type(shared)]
    if isinstance(shared, XmlElement | XmlFragment | XmlText):
        return any(piece.integrated == shared.integrated for piece in alike)
    return not all(map(size_of, alike))


def _found(value: Any, parent: Any = None, key: Any = None) -> Any:
    """Note that a value is in its document now. A child of XML needs no parent, and an embed no key."""
    if isinstance(value, _TYPES) and _is_watching(doc := value.doc):
        vars(value).update(checked_at=doc.removals, holder=parent, path=object())
        if isinstance(parent, Map | Array):
            place = key if isinstance(parent, Map) else parent.sticky_index(key % len(parent)).encode()
            vars(value)["path"] = _path_of(parent), place
    return value


def _get(method: Callable[..., Any], parent: Any, key: Any) -> Any:
    return _found(method(parent, key), parent, key)


def _iterate(method: Callable[..., Any], children: Any) -> Any:
    return iter([_found(each) for each in method(children)])


def _diff(method: Callable[..., Any], text: Any) -> Any:
    return [(_found(piece, text), formats) for piece, formats in method(text)]


def _embed(method: Callable[..., Any], text: Any, index: int, value: Any, attrs: Any = None) -> None:
    method(text, index, value, attrs)
    _found(value, text)


def _track(method: Callable[..., Any], manager: Any, scope: Any) -> None:
    method(manager, scope)
    if isinstance(scope.doc, WatchedDoc):
        vars(manager).setdefault("watched", []).append(scope.doc)


def _undo(method: Callable[..., Any], manager: Any) -> Any:
    for doc in vars(manager).get("watched", ()):
        doc.removals += 1
    return method(manager)


def _set(method: Callable[..., Any], parent: Any, key: Any, value: Any) -> None:
    if isinstance(parent, Map) and isinstance(parent.doc, WatchedDoc) and key in parent:
        _remove(method, parent, key, value)
    else:
        method(parent, key, value)
    _found(value, parent, key)


def _remove(method: Callable[..., Any], owner: Any, key: Any, *value: Any) -> None:
    method(owner, key, *value)
    parent = getattr(owner, "inner", owner)
    if isinstance(doc := parent.doc, WatchedDoc):
        parent.checked_at = doc.removals = doc.removals + 1
        if isinstance(parent, Map):
            doc.replaced_at[_path_of(parent), key] = doc.removals


def _integrate(method: Callable[..., Any], shared: Any, doc: Any, integrated: Any) -> Any:
    content = method(shared, doc, integrated)
    _found(shared)
    return content


def _checking(getter: Callable[[Any], Any]) -> property:
    def integrated(shared: Any) -> Any:
        if isinstance(shared._doc, WatchedDoc):  # noqa: SLF001 - `doc` raises for a type without one
            _check(shared)
        return getter(shared)

    return property(integrated)


def _around(method: Callable[..., Any], wrapper: Callable[..., Any]) -> Callable[..., Any]:
    return wraps(method)(lambda *arguments, **named: wrapper(method, *arguments, **named))


def _wrap(types: tuple[Any, ...], name: str, wrapper: Callable[..., Any]) -> None:
    for each in types:
        setattr(each, name, _around(getattr(each, name), wrapper))


def wrap_for_removals() -> None:
    """Wrap the methods of pycrdt that `WatchedDoc` needs. Call it once."""
    _wrap((Array, Map, _Children), "__getitem__", _get)
    _wrap((_Children,), "__iter__", _iterate)
    _wrap((Array, Map), "_set", _set)
    _wrap((Array, Map, Text, XmlText, _Children), "__delitem__", _remove)
    _wrap((Text,), "__setitem__", _remove)
    _wrap((Text, XmlText), "diff", _diff)
    _wrap((Text, XmlText), "insert_embed", _embed)
    _wrap((UndoManager,), "expand_scope", _track)
    _wrap((UndoManager,), "undo", _undo)
    _wrap((UndoManager,), "redo", _undo)
    _wrap(_TYPES, "_integrate", _integrate)
    for each in list[Any](_TYPES):
        each.integrated = _checking(each.integrated.fget)  # each use of a type passes here
