"""What this program can tell of changes and states that it cannot apply: what it lacks, and whether they are deleted.

A change can be set aside for three reasons:

* Its operation has a type, an action or an argument that this program does not accept. Another program may accept it,
  so the value here may be wrong. `what_is_lacking` finds these.
* Its metadata is invalid. No replica applies it, so all show the same value.
* It waits for another change. Only that change decides whether the value is wrong.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

from calliope.stores.versioned import Item, Versioned
from crdts import CrdtError, Dot, Operation, VersionVector
from crdts.causality.operation import action_of
from crdts.crdt_type import crdt_type
from replication.keys.states.endings import FORGETS, NO_WRITER
from replication.keys.states.opaque import version_of
from replication.keys.states.record import TypeRecord
from replication.keys.states.typed_state import SILENT, TypedState

_ANY_DOT = Dot(NO_WRITER, 1)
_ANY_VERSION = VersionVector({NO_WRITER: 1})


def is_known(type_name: str) -> bool:
    """Return whether this program has the class of a type."""
    try:
        crdt_type(type_name)
    except CrdtError:
        return False
    return True


def what_is_lacking(change: Versioned, index: int = 0) -> str | None:
    """Return why this program does not accept an operation of a change, or None if it does."""
    item = change.items[index]
    if change.writer == NO_WRITER and FORGETS not in change.metadata:
        return "its state in a snapshot could not be merged"
    try:
        found = crdt_type(item.type_name)
        if FORGETS in change.metadata:
            return None
        operation = Operation.from_payload(item.payload, _ANY_DOT, _ANY_VERSION)
    except CrdtError as error:
        return str(error)
    try:
        found._check(operation.action, operation.argument)  # noqa: SLF001 - only for nodes
    except Exception as error:
        return f"action {operation.action!r:.100}: {described(error)}"
    return None


def described(error: Exception) -> str:
    """Return an error of a type's own code as text."""
    return str(error) if isinstance(error, CrdtError) else repr(error)


def has_uncleared(
    typed: TypedState | None,
    parts: Collection[TypeRecord],
    changes: Iterable[Versioned],
    context_of: Callable[[Versioned], dict[str, int]],
    forgotten: VersionVector,
) -> bool:
    """Return whether one type of a key has an operation that no clear has seen, as `TypedState.is_listed` does.

    Args:
        typed: the state that can be read, if any.
        parts: the states that cannot.
        changes: the changes that were set aside, those of each writer in order.
        context_of: returns what a change has seen.
        forgotten: how far the writers are forgotten.
    """
    written = [version_of(part) if part.written is None else VersionVector(part.written) for part in parts]
    cleared = [forgotten, *(VersionVector(part.cleared or {}) for part in parts)]
    if any(not version_of(part) for part in parts):
        return True
    if typed is not None:
        written.append(VersionVector(typed.all_written()))
        cleared.append(VersionVector(typed.cleared or {}))
    last: dict[str, int] = {}
    for change in changes:
        for counter, item in enumerate(change.items, change.counter):
            action = _action_of(item)
            if action not in SILENT:
                last[change.writer] = counter
            elif action == "clear":
                with suppress(CrdtError, ValueError):  # an invalid clear has seen nothing
                    cleared.append(_seen_by_clear(change.writer, counter, item, context_of(change)))
    seen = VersionVector()
    for version in cleared:
        seen = seen.merge(version)
    return any(counter > seen[writer] for version in (*written, last) for writer, counter in version.items())


def _action_of(item: Item) -> str:
    try:
        return action_of(item.payload)
    except CrdtError:
        return ""


def _seen_by_clear(writer: str, counter: int, item: Item, others: dict[str, int]) -> VersionVector:
    gap = Operation.from_payload(item.payload, Dot(writer, counter), VersionVector({**others, writer: counter})).gap
    return VersionVector({**others, writer: counter if gap is None else gap[0] - 1})
