"""`RecordKeys`: reads the keys of one collection, and prepares their updates for collections and transactions."""
# ruff: noqa: A001, A002 - `id` is the word for what names a record

from collections.abc import Callable
from typing import Generic, Literal, NamedTuple, TypeVar

from calliope.errors import shortened
from calliope.limits import STREAM_ID_BYTES_MAX, checked_text
from crdts import Crdt, ORMap
from replication.errors import MalformedStateError, UnreadableKeyError
from replication.keys.replicator import Replicator
from replication.keys.writes.joint_updates import KeyUpdate
from replication.records import form
from replication.records.errors import RecordExistsError, RecordNotFoundError, UnreadableRecordError
from replication.records.following import Following, is_absent, stored_in
from replication.records.form import Plain
from replication.records.ids import drawn_id
from replication.records.shape import Shape, reason_of
from replication.records.shown import Shown
from replication.records.tables import Tables

T = TypeVar("T")


class NewRecord(NamedTuple):
    """A record that has been checked for its insertion."""

    id: str
    is_chosen: bool
    plain: Plain


class RecordKeys(Generic[T]):
    """The keys of a collection."""

    def __init__(self, replicator: Replicator, tables: Tables, following: Following, shape: Shape[T]) -> None:
        self.name, self.shape, self.tables = following.name, shape, tables
        self.shown = Shown(shape)
        self.joint = replicator.joint_updates
        self._replicator = replicator
        self._prefix = following.prefix

    def key(self, id: str) -> str:
        """Return the key of a record. Raise `TypeError` or `ValueError` if no key can have the id."""
        self.tables.check_open()
        return self._prefix if id == "" else self._prefix + self._checked_id(id)

    async def found(self, id: str) -> Crdt | None:
        """Return what the key of a record holds; None if the record does not exist."""
        try:
            value = await self._replicator.find(self.key(id))
        except (UnreadableKeyError, MalformedStateError) as error:
            raise UnreadableRecordError(self.name, id, reason_of(error)) from error
        return None if is_absent(value) else value

    async def value(self, id: str) -> ORMap[str]:
        """Return the CRDT of a record, after all earlier changes here. A cancelled one can still be in its commit."""
        await self.joint.settled(self.key(id))
        value = await self.found(id)
        if value is None:
            raise RecordNotFoundError(self.name, id)
        if not form.is_record(value):
            self.read(id, value)  # raises the error with the reason
        assert isinstance(value, ORMap)
        return value

    def read(self, id: str, value: Crdt) -> tuple[T, Plain]:
        """Return the object in the value of a key, and its stored fields; or raise `UnreadableRecordError`."""
        try:
            stored = self.shape.with_id(id, stored_in(self.shape, value))
            return self.shape.read(stored)[0], stored
        except Exception as error:  # validators can raise anything
            raise UnreadableRecordError(self.name, id, reason_of(error)) from error

    def checked_new(self, record: T, id: str | None = None, draw: Callable[[], str] = drawn_id) -> NewRecord:
        """Check a record to insert. Its id is the given one, or that in its field, or a drawn one."""
        plain = self.shape.checked_whole(record)
        chosen = self.shape.id_in(plain) if id is None else id
        id = draw() if chosen is None else self._checked_id(chosen)
        return NewRecord(id, chosen is not None, self.shape.identified(id, plain))

    def insertion(self, new: NewRecord, if_exists: Literal["raise", "skip", "clear"] = "raise") -> KeyUpdate:
        """Return the update that inserts a record."""

        def insert(value: ORMap[str]) -> None:
            if len(value):
                if if_exists == "clear" or form.is_remains(value):
                    value.clear()
                elif if_exists == "skip":
                    return
                else:
                    raise RecordExistsError(self.name, new.id)
            time = 0.0 if new.is_chosen else self._replicator.clocks()  # a late device's defaults must beat no edit
            value.use_time(lambda: time)
            form.insert(self.shape.fields, value, new.plain)

        return KeyUpdate(insert)

    def change(self, id: str, value: ORMap[str], old: Plain, new: Plain) -> KeyUpdate:
        """Return the update that changes the fields of a value that was read earlier."""
        self.shape.identified(id, new)

        def write(newest: ORMap[str]) -> None:
            if not form.is_record(newest):
                raise RecordNotFoundError(self.name, id)
            form.write(self.shape.fields, value, old, new, newest)

        return KeyUpdate(write, value)

    async def draft(self, id: str) -> "Draft[T]":
        """Return a stored record to change. The caller has its turn."""
        value = await self.value(id)
        record, stored = self.read(id, value)
        origin = self.shape.origin(record, stored)
        return Draft(
            self.shown, id, record, lambda new: self.change(id, value, stored, self.shape.checked(new, origin))
        )

    def _checked_id(self, id: str) -> str:
        if not isinstance(id, str):
            raise TypeError(f"an id is a str, not {shortened(id)}; convert a number or a UUID with str()")
        return checked_text("id", str.__str__(id), STREAM_ID_BYTES_MAX - len(self._prefix))  # the text of a `StrEnum`


class Draft(Generic[T]):
    """A record that is being changed.

    Attributes:
        record: the record as it is to be stored.
    """

    def __init__(self, shown: Shown[T], id: str, record: T, update: Callable[[T], KeyUpdate]) -> None:
        self.record = record
        self._shown, self._id, self._update = shown, id, update

    def replace(self, record: T, was: T) -> None:
        """Make the changes that lead from `was` to `record`."""
        shape = self._shown.shape
        new, old = (shape.identified(self._id, shape.canonical(each)) for each in (record, was))
        self._shown.check(record, was, old)
        self.record = shape.made_from(form.rebased(shape.fields, old, new, shape.checked(self.record)))
        self._shown.note(record, form.to_json(new))

    def update(self) -> KeyUpdate:
        """Check the record, and return the update that stores it."""
        return self._update(self.record)
