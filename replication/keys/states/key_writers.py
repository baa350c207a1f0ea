"""`KeyWriters`: which writers a key has in each of its types, and what happens when they are forgotten.

A writer's operations can be in three places: in the state of a known type, in a state that cannot be decoded, and among
the changes that were set aside. Forgetting removes them from all three. `writes/forgetting.py` explains the protocol.
"""

from collections.abc import Collection, Iterable
from typing import cast

from calliope.stores.versioned import Versioned
from crdts import CausalityError, Crdt, MalformedOperationError, Operation, VersionVector
from crdts.across_types.forgetting import Ending, ending_of, has_seen
from crdts.crdt_type import crdt_type
from replication.keys.states import endings as forgetting
from replication.keys.states.endings import ANEW, RESUMES, RETIRES, Endings
from replication.keys.states.old_order import OLD
from replication.keys.states.opaque import version_of, without_copy_mark
from replication.keys.states.record import TypeRecord
from replication.keys.states.typed_state import TypedState
from replication.keys.states.unread import UnreadChanges


class KeyWriters:
    """The parts of a `KeyState` that contain operations.

    Args:
        log_id: the log for which operations are prepared here.

    Attributes:
        types: the state of each known type.
        entries: for each log, the last entry with operations on this key.
        unread: changes that could not be read.
        opaque: the stored states that cannot be decoded here. Their types are not in `types`.
        has_notice: whether writers of earlier releases can be forgotten; see `old_order.py`.
        late: by type, the forgotten writers that went on without knowing it, and how far they are forgotten; see
            `old_forgetting.py`.
    """

    __slots__ = ("entries", "has_notice", "late", "log_id", "opaque", "types", "unread")

    def __init__(self, log_id: str) -> None:
        self.log_id = log_id
        self.types: dict[str, TypedState] = {}
        self.entries: dict[str, int] = {}
        self.unread = UnreadChanges()
        self.opaque: dict[str, TypeRecord] = {}
        self.has_notice = False
        self.late: dict[str, Endings] = {}

    def typed(self, type_name: str) -> TypedState:
        """Return the state of a type. Create an empty state if the key has no state of this type.

        Raises:
            MalformedOperationError: the type is unknown here, or a state of it cannot be decoded.
        """
        typed = self.types.get(type_name)
        if typed is None:
            if self.opaque and self.opaque_of(type_name):  # its operations wait for a program that can apply them
                raise MalformedOperationError(f"a state of type {type_name!r} cannot be decoded here")
            typed = self.types[type_name] = TypedState(known_type(type_name)(self.log_id))
        return typed

    @property
    def opaque_types(self) -> set[str]:
        """The types with a state that cannot be decoded."""
        return set(map(without_copy_mark, self.opaque))

    def readable_of(self, type_name: str) -> list[TypeRecord]:
        """Return the state of a type as a record, if it can be read and has any operation."""
        typed = self.types.get(type_name)
        if typed is None or not typed.shown.version:
            return []
        written = None if typed.written is None else dict(typed.written)  # the state changes it in place
        return [TypeRecord(type_name, typed.shown.to_bytes(), written, typed.cleared, typed.clears or None)]

    def opaque_of(self, type_name: str) -> list[TypeRecord]:
        """Return the states of a type that cannot be decoded."""
        return [part for name, part in self.opaque.items() if without_copy_mark(name) == type_name]

    def versions(self) -> dict[str, VersionVector]:
        """Return for each type the last operation of each writer, whether it can be read here or not."""
        found = [(name, typed.shown.version) for name, typed in self.types.items()]
        found += [(without_copy_mark(name), version_of(part)) for name, part in self.opaque.items()]
        for change in self.unread.last():
            last = {change.writer: change.counter + len(change.items) - 1}
            found.append((change.items[0].type_name, VersionVector.wrap(last)))
        versions: dict[str, VersionVector] = {}
        for name, version in found:
            versions[name] = version.merge(versions.get(name, version))
        return versions

    def has_forgotten(self, type_name: str, writer: str) -> bool:
        """Return whether the operations of a writer on a type are all forgotten, provided that any have arrived."""
        if writer not in self.entries:
            return True
        typed = self.types.get(type_name)
        if typed is not None and has_seen(typed.shown, writer):
            return False
        types = [name for name, version in self.versions().items() if writer in version]
        return bool(types) and type_name not in types

    def lacking_in(self, other: KeyWriters, writers: Collection[str]) -> dict[str, Endings]:
        """Return, by type, the endings of those of some writers that have operations here but none in another state."""
        found: dict[str, Endings] = {}
        for type_name, version in self.versions().items() if writers else ():
            typed = self.types.get(type_name)
            endings = {
                writer: Ending(version[writer], () if typed is None else ending_of(typed.shown, writer).totals)
                for writer in writers
                if writer in version and other.has_forgotten(type_name, writer)
            }
            if endings:
                found[type_name] = endings
        return found

    def gone_on(self, type_name: str, endings: Endings) -> Endings:
        """Return those endings whose writers have later operations here, or operations on another type."""
        if not endings:
            return {}
        version = self.types[type_name].shown.version if type_name in self.types else VersionVector()
        others = {writer for name, each in self.versions().items() if name != type_name for writer in each}
        return {writer: last for writer, last in endings.items() if last.counter < version[writer] or writer in others}

    def _are_forgotten(self, change: Versioned, operation: Operation, writers: Iterable[str]) -> bool:
        if OLD in change.metadata and not self.has_notice:
            return False
        return all(self.has_forgotten(operation.type_name, writer) for writer in writers)

    def _resume(self, change: Versioned, operation: Operation) -> None:
        """Let the writer of a change go on, if its earlier operations are forgotten."""
        if ANEW not in change.metadata and RESUMES not in change.metadata:
            return
        typed, ending = self.typed(operation.type_name), forgetting.ending_before(change)
        if typed.shown.version[change.writer] < change.counter:
            typed.resume(operation, ending)
            if RESUMES in change.metadata:
                self._note_late(operation.type_name, {change.writer: ending})

    def _apply_forgetting(self, change: Versioned) -> bool:
        """Apply a change in which a log forgets itself. A change of 0.2.4 can forget other logs too, or only them."""
        operation = forgetting.forgetting_in(change)
        type_name, endings = operation.type_name, forgetting.endings_in(operation)
        through = VersionVector({writer: ending.counter for writer, ending in endings.items()})
        is_whole = forgetting.forgets_itself(operation, endings)
        before = self.versions().get(type_name, VersionVector())
        if is_whole:
            self._forget_unreadable(type_name, endings, through)
        else:
            self._resume(change, operation)
            # A clear among these may undo operations that stay. A state that has this operation has that effect too.
            is_new = self.typed(type_name).shown.version[change.writer] < change.counter
            if is_new and self.unread.begins_within(type_name, through):
                raise CausalityError("the operations to forget are not applied yet", through.to_dict())
            self.unread.forget(type_name, endings)
        if not is_whole or type_name in self.types or self.opaque_of(type_name):
            self.typed(type_name).forget(endings, operation)
        versions = self.versions()
        version = versions.pop(type_name, through)
        for writer in endings:
            if version[writer] <= through[writer] and not any(writer in other for other in versions.values()):
                self.entries.pop(writer, None)
        if type_name in self.types and (is_whole or RETIRES in change.metadata):  # a repetition is not repeated
            others = {writer: last for writer, last in endings.items() if writer in before and writer != change.writer}
            self._note_late(type_name, self.gone_on(type_name, others))
        return True

    def _note_late(self, type_name: str, endings: Endings) -> None:
        if endings:
            self.late[type_name] = {**self.late.get(type_name, {}), **endings}

    def _forget_unreadable(self, type_name: str, endings: Endings, through: VersionVector) -> None:
        self.unread.forget(type_name, endings)
        gone = through.merge(self.unread.forgotten(type_name))
        for name, part in list(self.opaque.items()):
            if without_copy_mark(name) == type_name and (version := version_of(part)) and gone.descends(version):
                del self.opaque[name]

    def _drop_unnamed(self) -> None:
        """Drop forgotten writers that stayed in a state because it referred to them, if it no longer does."""
        for typed in self.types.values():
            cleared = typed.cleared_endings().items()
            if forgotten := {writer: ending for writer, ending in cleared if writer not in self.entries}:
                typed.forget(forgotten)


def known_type(type_name: str) -> type[Crdt]:
    """Return the class of a CRDT type.

    Raises:
        MalformedOperationError: the type is unknown here.
    """
    return cast("type[Crdt]", crdt_type(type_name))
