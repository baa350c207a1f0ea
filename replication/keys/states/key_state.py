"""`KeyState`: everything that this replica knows of one key.

Each key has one type. Replicas that do not know of each other may give a key different types. In that case all of them
settle on the type whose name comes first in the alphabet, in whatever order they learn of the types. The operations of
the other types are kept and replicated, but not visible. Submitting a value of such a type raises `KeyTypeError`.
A type that is deleted counts only if all types are, and a deleted key accepts any type.

A replica may be unable to read an operation, for example because its type is not imported there, or because a later
version of the type wrote it. It then sets aside this operation and all later ones by the same writer on that key. They
stay in the stored state until a program can read them, and the replica still sends them to other replicas. The same
applies to whole states of unknown types. So a replica holds everything that its version vector claims, and an upgrade
of one replica after another loses nothing.

Invariant: the states contain all operations of the key in the log up to the followed position, except those in
`unread` and those that are forgotten. A writer whose operations are all forgotten is not in `entries`.
"""

from collections.abc import Iterable
from contextlib import suppress
from zlib import crc32

import msgspec

from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import Versioned
from crdts import CausalityError, CrdtError, Dot, MalformedOperationError, Operation, VersionVector
from replication.errors import KeyTypeError, MalformedStateError
from replication.keys.states import endings as forgetting
from replication.keys.states.endings import FORGETS, Endings
from replication.keys.states.key_writers import COPY_MARK, KeyWriters, known_type, without_copy_mark
from replication.keys.states.old_order import as_old
from replication.keys.states.record import DELETED, KeyRecord, TypeRecord, decode_record, encode_record
from replication.keys.states.short_contexts import ROW, SHORT, Row, context_of, row_in
from replication.keys.states.typed_state import TypedState
from replication.keys.states.unread import UnreadChanges

__all__ = ["COPY_MARK", "UNREAD_BYTES_MAX", "KeyState", "known_type"]

UNREAD_BYTES_MAX = 1024 * 1024
"""Deprecated and unused: all operations that cannot be read are kept."""


class KeyState(KeyWriters):
    """The states of a key, one for each type, and changes that could not be read.

    Args:
        key: the key.
        log_id: the log for which operations are prepared here.

    Attributes:
        byte_count: about how many bytes the key takes, measured in its stored form.
        rows: for each type, what short contexts omit.
        had_list: whether it had a list or text at a `tidy`. No log then forgets itself, because a late move can still
            name an item by its writer.
        weighed_bytes: its size when its removed pieces were last found too few for a `tidy`.
    """

    __slots__ = ("byte_count", "had_list", "key", "rows", "weighed_bytes")

    def __init__(self, key: str, log_id: str) -> None:
        super().__init__(log_id)
        self.key = key
        self.byte_count = 256
        self.rows: dict[str, dict[str, Row]] = {}
        self.had_list = False
        self.weighed_bytes = 0

    @classmethod
    def load(cls, key: str, log_id: str, stored: StoredState) -> "KeyState":
        """Return the state that was stored.

        Raises:
            MalformedStateError: the bytes are not a valid state.
        """
        record = decode_record(key, stored.body)
        self = cls(key, log_id)
        self.entries = dict(record.entries)
        self.rows, self.had_list = record.rows, record.had_list
        for part in record.types:
            self._load_type(part)
        self.byte_count += len(stored.body)
        self.unread = UnreadChanges(record.unread if record.format > 1 else map(as_old, record.unread))
        self._read_again()
        return self

    def copy(self) -> "KeyState":
        """Return an independent copy of the durable state."""
        copied = KeyState(self.key, self.log_id)
        copied.types = {name: typed.copy() for name, typed in self.types.items()}
        copied.entries = dict(self.entries)
        copied.unread = UnreadChanges(self.unread)
        copied.byte_count = self.byte_count
        copied.rows = {name: dict(rows) for name, rows in self.rows.items()}
        copied.had_list, copied.has_notice = self.had_list, self.has_notice
        copied.opaque = dict(self.opaque)
        return copied

    @property
    def type_name(self) -> str | None:
        """The name of the key's type, or None if it has none yet."""
        used = [name for name, typed in self.types.items() if typed.is_used]
        if len(used) > 1:  # a deleted type, or a late clear of it, must not hide the new one
            used = [name for name in used if self.types[name].is_alive] or used
        return min([*used, *self.opaque], default=None)

    @property
    def current(self) -> TypedState | None:
        """The visible state, or None if there is none or it cannot be read here."""
        name = self.type_name
        return None if name is None else self.types.get(name)

    @property
    def is_listed(self) -> bool:
        """Whether the key exists: it has an operation that no deletion has seen."""
        return bool(self.unread or self.opaque) or any(typed.is_listed for typed in self.types.values())

    @property
    def is_empty(self) -> bool:
        """Whether nothing durable is known of the key."""
        return not (self.unread or self.opaque or self.rows or any(each.shown.version for each in self.types.values()))

    @property
    def is_tidy(self) -> bool:
        """Whether nothing is kept only for operations that are concurrent to a removal."""
        return all(typed.shown.is_tidy for typed in self.types.values())

    @property
    def is_promised(self) -> bool:
        """Whether the key has updates whose commit has not finished."""
        return any(typed.underway for typed in self.types.values())

    def left_by_own_log(self) -> list[TypedState]:
        """Return the states in which this replica's log can forget itself: it has changed a key that is deleted."""
        if self.is_listed or self.had_list:
            return []
        return [typed for typed in self.types.values() if typed.can_lose_own_log]

    def check_type(self, type_name: str) -> None:
        """Check that the key has this type, has none yet, or is deleted.

        Raises:
            KeyTypeError: it has another type.
        """
        actual = self.type_name
        if actual is not None and actual != type_name and (actual in self.opaque or self.types[actual].is_alive):
            raise KeyTypeError(self.key, type_name, actual)

    def context_of(self, change: Versioned) -> dict[str, int]:
        """Return the operations of other logs that a change of this key has seen.

        Raises:
            MalformedOperationError: its context is not valid.
        """
        return context_of(self.rows.get(change.items[0].type_name, {}), change)

    def in_full(self, change: Versioned) -> Versioned:
        """Return a change with its full context; see `context_of`."""
        return msgspec.structs.replace(change, observed=self.context_of(change)) if SHORT in change.metadata else change

    def apply(self, change: Versioned, log_id: str, number: int) -> bool:
        """Apply a durable change, and return whether any of its operations was new.

        Raises:
            CrdtError: an operation cannot be read. It was set aside with the later ones of the change; the earlier ones
                were applied.
        """
        if change.counter > 1 and self.has_forgotten(change.items[0].type_name, log_id):
            change = forgetting.as_resuming(change)
        self.entries[log_id] = max(number, self.entries.get(log_id, 0))
        self.byte_count += _byte_count([change])
        try:
            new = self._apply(change)
        except CrdtError:
            self._read_again()
            raise
        if new and self.unread:
            self._read_again()
        return new

    def merge(self, other: "KeyState") -> None:
        """Merge another replica's state of this key into this one.

        Raises:
            MalformedStateError: the states do not fit. Nothing was changed.
        """
        self._check_joins(other)
        self._keep_opaque(other)
        for name, typed in other.types.items():
            try:
                self.typed(name).merge(typed)
            except CrdtError as error:
                raise MalformedStateError(self.key, str(error)) from error
        for log_id, number in other.entries.items():
            self.entries[log_id] = max(number, self.entries.get(log_id, 0))
        for name, rows in other.rows.items():
            self.rows[name] = rows | self.rows.get(name, {})
        self.had_list |= other.had_list
        self.byte_count += other.byte_count
        for change in other.unread:
            self.unread.add(change)
        self._read_again()
        self._drop_unnamed()

    def forget(self, type_name: str, endings: Endings) -> None:
        """Forget the operations of some writers up to their endings; of an unknown type, once it is known."""
        with suppress(CrdtError):
            self._apply(forgetting.change_for(self.key, type_name, endings))
        self._read_again()

    def take_notice(self) -> None:
        """Apply the old operations that wait for missing writers, because these are forgotten."""
        self.has_notice = True
        self._read_again()

    def take_back(self) -> None:
        """Remove operations that are promised but not durable."""
        for typed in self.types.values():
            typed.take_back()

    def fold(self, stable: VersionVector) -> None:
        """Drop metadata that no future operation needs, if all operations of the key are stable.

        Args:
            stable: a version that every future operation of every replica will have seen.
        """
        self._drop_unnamed()
        if self.unread or self.is_promised or not stable.descends(VersionVector.wrap(self.entries)):
            return
        for typed in self.types.values():
            typed.fold()

    def store(self) -> StoredState:
        """Return the durable state in its stored form."""
        if self.is_empty:
            self.byte_count = 256
            return StoredState.absent(self.key)
        types = [
            TypeRecord(name, typed.shown.to_bytes(), typed.written, typed.cleared, typed.clears or None)
            for name, typed in sorted(self.types.items())
            if typed.shown.version
        ]
        types += self.opaque.values()
        is_extended = self.rows or self.had_list or self.unread or any(part.clears for part in types)
        record = KeyRecord(2 if is_extended else 1, self.entries, types, [*self.unread], self.rows, self.had_list)
        return self.stored_as(encode_record(record))

    def stored_as(self, body: bytes) -> StoredState:
        """Return the durable state, given its encoded body."""
        used = [name for name, typed in self.types.items() if typed.shown.version]
        used = [name for name in used if self.types[name].is_listed] or used
        name = min([*used, *self.opaque, *self.unread.type_names] or self.rows, default="")
        self.byte_count = 256 + len(body)
        return StoredState(self.key, name if self.is_listed else DELETED + name, body)

    def _load_type(self, part: TypeRecord) -> None:
        name = without_copy_mark(part.type_name)
        try:
            found = known_type(name)
        except MalformedOperationError:
            self.opaque[part.type_name] = part
            return
        try:
            typed = TypedState(found.from_bytes(part.body, self.log_id), part.written, part.cleared, part.clears)
            if name in self.types:
                self.types[name].merge(typed)
            else:
                self.types[name] = typed
        except CrdtError as error:
            raise MalformedStateError(self.key, str(error)) from error

    def _check_joins(self, other: "KeyState") -> None:
        for name, theirs in other.types.items():
            mine = self.types.get(name)
            if mine is None:
                continue
            try:
                mine.copy().merge(theirs)
            except CrdtError as error:
                raise MalformedStateError(self.key, str(error)) from error

    def _keep_opaque(self, other: "KeyState") -> None:
        """Keep another replica's states of unknown types, beside those here if neither contains the other."""
        ours, theirs = VersionVector.wrap(self.entries), VersionVector.wrap(other.entries)
        if theirs.descends(ours):
            replaced = {without_copy_mark(name) for name in other.opaque}
            kept = {name: part for name, part in self.opaque.items() if without_copy_mark(name) not in replaced}
            self.opaque = kept | other.opaque
            return
        for name, part in other.opaque.items():
            known = self.opaque.setdefault(name, part)
            if known.body != part.body and not ours.descends(theirs):
                copy = f"{without_copy_mark(name)}{COPY_MARK}{crc32(part.body):08x}"
                self.opaque[copy] = msgspec.structs.replace(part, type_name=copy)

    def _apply(self, change: Versioned) -> bool:
        new, index = False, 0
        try:
            if ROW in change.metadata:
                row = row_in(change)
                self.rows.setdefault(change.items[0].type_name, {}).setdefault(change.writer, row)
            if FORGETS in change.metadata:
                return self._apply_forgetting(change)
            others = self.context_of(change)
            for index, item in enumerate(change.items):
                typed = self.typed(item.type_name)
                underway, counter = typed.underway, change.counter + index
                if underway and change.writer == self.log_id and underway[0].counter == counter:
                    operation = underway[0]
                else:
                    version = VersionVector.wrap({**others, change.writer: counter})
                    operation = Operation.from_payload(item.payload, Dot(change.writer, counter), version)
                if operation.action == "tidy" and not self.had_list:
                    self.had_list = typed.shown._holds_places()  # noqa: SLF001 - only for nodes
                if change.metadata and not index:
                    self._resume(change, operation)
                try:
                    new |= typed.apply(operation)
                except CausalityError as error:
                    if not self._are_forgotten(change, operation, error.missing):
                        raise
                    new |= typed.apply_beyond(operation, error.missing)
        except CrdtError:
            self._set_aside(change, index)
            raise
        return new

    def _set_aside(self, change: Versioned, index: int) -> None:
        rest = msgspec.structs.replace(change, counter=change.counter + index, items=change.items[index:])
        self.unread.add(rest)

    def _read_again(self) -> None:
        """Try again to apply changes that were set aside: an operation that they build on may have arrived."""
        progress = True
        while progress and self.unread:
            progress = False
            for change in self.unread.first():
                if not self.unread.is_first(change):  # a change before it has forgotten it
                    continue
                self.unread.take(change)
                before = [typed.shown.version for typed in self.types.values()]
                try:
                    self._apply(change)
                    progress = True
                except CrdtError:  # `_apply` has set it aside again, from the first unreadable operation on
                    progress |= before != [typed.shown.version for typed in self.types.values()]  # a writer went on


def _byte_count(changes: Iterable[Versioned]) -> int:
    return sum(len(item.payload) + 64 for change in changes for item in change.items)
