"""`Document`: the changes and versions of one document on a shelf.

Invariant: the content is the merge of all entries, in any order, however often each occurs. So processes add and
compact without a lock.
Invariant: one `DELETED` entry makes the document deleted, whatever a concurrent writer adds.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache, partial

from calliope.limits import RESERVED, checked_number, checked_text
from calliope.runtime.instants import datetime_of
from calliope.web.documents.errors import DocumentDeletedError, DocumentError, TooLargeError
from calliope.web.documents.inventory import Inventory
from calliope.web.documents.outlines import outlined
from calliope.web.documents.restoring import label_of_restore, label_of_state, last_restores, way_back
from calliope.web.documents.shelf import CHANGE, DELETED, STATE, Entry, OvertakenError, Shelf
from calliope.web.documents.updates import EMPTY, compacted, computed

NAME_BYTES_MAX = 256
"""The longest name of a document or label of a version, in UTF-8 bytes."""

DOCUMENT_BYTES_MAX = 32 * 1024 * 1024
"""The largest document, as Yjs encodes it."""

CHANGES_MAX = 500
"""A document is compacted when it has this many entries."""

CHANGED_BYTES_MIN = 1024 * 1024
"""It is also compacted when its changes are larger than this, and larger than its last compacted state."""

PREFIX = f"{RESERVED}document"
CONTENT = f"{PREFIX}:"

_ATTEMPTS_MAX = 200
_CUT_BYTES_MAX = 40
"""How much a document grows at most when an item is divided: the second part names both its neighbours."""


_log = logging.getLogger("calliope.web.documents")


@dataclass(frozen=True)
class Version:
    """An earlier content of a document.

    Attributes:
        id: identifies the version within its document.
        timestamp: when it was saved; timezone-aware, in UTC.
        label: the label given to `save_version`; empty for an automatic version.
    """

    id: str
    timestamp: datetime
    label: str


@dataclass(frozen=True)
class Versioning:
    """How often a changing document gets an automatic version, and how many of these stay."""

    interval: timedelta = timedelta(minutes=10)
    kept: int = 20

    def __post_init__(self) -> None:
        if not isinstance(self.interval, timedelta):
            raise TypeError(f"version_interval must be a timedelta, not {self.interval!r:.100}")
        if self.interval < timedelta(0):
            raise ValueError(f"version_interval must not be negative, but is {self.interval}")
        checked_number("versions_kept", self.kept, minimum=1)


class Document:
    """A handle on one document. Its methods raise `DocumentDeletedError` if they find it deleted.

    Attributes:
        name: its name.
        shelf: keeps its entries.
        list_id: the list of its content.
        presence_id: the list of its presence.

    Raises:
        TypeError, ValueError: the name is invalid.
    """

    def __init__(self, shelf: Shelf, name: str, versioning: Versioning) -> None:
        self.name = checked_text("the name of a document", name, NAME_BYTES_MAX)
        self.shelf = shelf
        self.list_id = CONTENT + name
        self.presence_id = f"{PREFIX}-presence:{name}"
        self._version_lists = {origin: f"{PREFIX}-{origin}:{name}" for origin in ("auto", "saved")}
        self._versioning = versioning
        self._next_version_at = 0
        self._measured: list[str] = []

    async def entries(self, known: Sequence[Entry] = ()) -> list[Entry]:
        """Return the entries of the content. `known` is an earlier result."""
        entries = await self.shelf.read(self.list_id, known)
        if any(entry.kind == DELETED for entry in entries):
            await self._purge()  # completes an interrupted deletion, and removes what concurrent writers added
            raise DocumentDeletedError(f"the document {self.name!r} was deleted, and its name cannot be used again")
        if len(restores := last_restores(entries)) > 1:
            _warn_of_two_restores(self.name, *restores)
        await self._warn_if_overfull(entries)
        return entries

    async def change(self, update: bytes, known: Sequence[Entry], *, label: str = "") -> None:
        """Store an update durably. `known` is a recent result of `entries`. Only a restore has a label.

        Raises:
            DocumentError: the document has no room for it.
            OvertakenError: it is a restore, and there may have been another one since `known`.
        """
        before, is_restore = known, bool(label)
        for attempt in range(_ATTEMPTS_MAX):
            await check_room(stored := updates_in(known), update)
            if not known:
                self._next_version_at = self.shelf.now() + self._interval
            elif not attempt and (is_restore or self.shelf.now() >= self._next_version_at):
                await self._keep_version(known, only_if_due=not is_restore)
            # Typing far below the limit has no condition, or the workers of a busy document would hinder each other.
            may_fill = sum(map(len, stored)) + 256 * len(update) > DOCUMENT_BYTES_MAX * 3 // 4
            try:
                seen = known if is_restore or may_fill else None
                await self.shelf.add(self.list_id, CHANGE, update, label=label, seen=seen)
            except OvertakenError:
                known, ids = await self.entries(known), {each.id for each in before}
                if is_restore and any(each.label or each.kind == STATE for each in known if each.id not in ids):
                    raise
            else:
                return
        raise self._busy_error()

    async def restore(self, version: Version | str) -> None:
        """Give the document the content of a version, unless it has that content."""
        content = await self.content_at(version)
        for _ in range(_ATTEMPTS_MAX):
            stored = updates_in(entries := await self.entries())
            with suppress(OvertakenError):
                update = await computed([*stored, content], partial(way_back, stored, content)) or EMPTY
                if update != EMPTY or len(last_restores(entries)) > 1:  # an empty change ends the warning
                    label = await computed([content, update], partial(label_of_restore, entries, content, update))
                    await self.change(update, entries, label=label)
                    await self.compact_if_due(await self.entries(entries))
                return
        raise self._busy_error()

    async def compact_if_due(self, known: Sequence[Entry], *, early: bool = False) -> None:
        """Replace the entries by one if `known`, a recent result of `entries`, has many.

        `early` is for a writer that reads all entries for each change. An entry costs it about as much as a kilobyte.
        """
        count = min(CHANGES_MAX, 50 + sum(map(len, updates_in(known))) // 1024) if early else CHANGES_MAX
        if _is_due(known, count) and _is_due(entries := await self.entries(known), count):
            state = await _state_of(entries)
            await self.shelf.add(self.list_id, STATE, state, label=label_of_state(entries), replacing=entries)
            await self.entries(entries)  # the state must not outlive a concurrent deletion

    async def save_version(self, label: str) -> Version:
        """Save the content as a version that stays."""
        checked_text("label", label, NAME_BYTES_MAX)
        entries = await self.entries()
        entry = await self.shelf.add(self._version_lists["saved"], STATE, await _state_of(entries), label=label)
        await self.entries(entries)
        return _version_of("saved", entry)

    async def versions(self) -> list[Version]:
        """Return the versions, the newest first."""
        found = [
            (origin, entry)
            for origin, list_id in self._version_lists.items()
            for entry in await self.shelf.heads(list_id)
        ]
        if any(entry.kind == DELETED for entry in await self.shelf.heads(self.list_id)):
            await self.entries()  # raises
        return sorted((_version_of(*each) for each in found), key=lambda each: each.timestamp)[::-1]

    async def content_at(self, version: Version | str) -> bytes:
        """Return the content of a version."""
        wanted = version.id if isinstance(version, Version) else version
        if any(each.id == wanted for each in await self.versions()):
            origin, _, entry_id = wanted.partition("-")
            if content := await self.shelf.data_of(self._version_lists[origin], entry_id):
                return content
        raise DocumentError(f"the document {self.name!r} has no version {wanted!r:.100}; `versions` lists them")

    async def delete(self) -> bool:
        """Remove the content, versions and presence, and close the name. Return whether there was a document."""
        entries = await self.shelf.read(self.list_id)
        existed = bool(entries) and all(entry.kind != DELETED for entry in entries)
        if existed or not entries:
            await self.shelf.add(self.list_id, DELETED, b"", replacing=entries)
        await self._purge()
        return existed

    @property
    def _interval(self) -> int:
        return self._versioning.interval // timedelta(microseconds=1)

    def _busy_error(self) -> DocumentError:
        return DocumentError(f"other writers kept changing the document {self.name!r}; nothing was changed, try again")

    async def _warn_if_overfull(self, entries: Sequence[Entry]) -> None:
        """Each of two separated nodes can fill a document, and neither may drop what it has acknowledged."""
        if sum(map(len, updates_in(entries))) > DOCUMENT_BYTES_MAX:
            measured, self._measured = self._measured, [each.id for each in entries]
            if measured != self._measured and len(await _state_of(entries)) > DOCUMENT_BYTES_MAX:
                _warn_of_size(self.name)

    async def _keep_version(self, entries: Sequence[Entry], *, only_if_due: bool) -> None:
        """Save entries as an automatic version unless the last one has them, and remove the oldest versions."""
        list_id = self._version_lists["auto"]
        for _ in range(_ATTEMPTS_MAX):
            kept = await self.shelf.heads(list_id)
            self._next_version_at = (kept[-1] if kept else entries[0]).timestamp + self._interval
            if only_if_due and self.shelf.now() < self._next_version_at:
                return
            state, last = await _state_of(entries), await self.shelf.data_of(list_id, kept[-1].id) if kept else None
            if last is not None and await computed([last, state], partial(_are_equal, last or EMPTY, state)):
                return
            with suppress(OvertakenError):
                oldest = kept[: max(len(kept) + 1 - self._versioning.kept, 0)]
                added = await self.shelf.add(list_id, STATE, state, replacing=oldest, seen=kept)
                self._next_version_at = added.timestamp + self._interval
                await self.entries(entries)
                return
        raise self._busy_error()

    async def _purge(self) -> None:
        for list_id in (self.list_id, *self._version_lists.values()):
            entries = await self.shelf.heads(list_id)
            if any(entry.kind != DELETED for entry in entries):
                await self.shelf.add(list_id, DELETED, b"", replacing=entries)
        await self.shelf.delete_presence(self.presence_id)


def updates_in(entries: Sequence[Entry]) -> list[bytes]:
    """Return the updates of entries."""
    return [entry.data for entry in entries]


async def check_room(stored: Sequence[bytes], update: bytes) -> None:
    """Raise `TooLargeError` unless a document has room for an update, or does not grow by it.

    A deletion can enlarge a document too: it divides items, and it is kept even if its items never arrive.
    """
    updates = [*stored, update]
    if sum(map(len, updates)) * _CUT_BYTES_MAX > DOCUMENT_BYTES_MAX:
        await computed(updates, partial(_check_size, updates))


def _check_size(updates: Sequence[bytes]) -> None:
    if sum(len(each) + _CUT_BYTES_MAX * outlined(each).new_cuts for each in updates) > DOCUMENT_BYTES_MAX:
        size = len(compacted(*updates))
        if size > DOCUMENT_BYTES_MAX and size > len(compacted(*updates[:-1])):
            raise TooLargeError(f"a document may have at most {DOCUMENT_BYTES_MAX} bytes, not {size}")


async def _state_of(entries: Sequence[Entry]) -> bytes:
    return await computed(updates := updates_in(entries), partial(compacted, *updates))


@lru_cache(1024)  # once for each document
def _warn_of_size(name: str) -> None:
    _log.warning(
        "concurrent changes have made %r larger than %d bytes, so it takes no more; delete content from it",
        name,
        DOCUMENT_BYTES_MAX,
    )


@lru_cache(1024)  # once for each conflict
def _warn_of_two_restores(name: str, *marks: str) -> None:
    _log.warning("two nodes restored %r at the same time, so passages may appear twice; restore it again", name)


def _are_equal(first: bytes, second: bytes) -> bool:
    return Inventory(first).has(second) and Inventory(second).has(first)


def _is_due(entries: Sequence[Entry], count: int) -> bool:
    state = max((len(entry.data) for entry in entries if entry.kind == STATE), default=0)
    changed = sum(len(entry.data) for entry in entries) - state
    is_overfull = changed > 0 and state + changed > DOCUMENT_BYTES_MAX
    return len(entries) >= count or changed > max(state, CHANGED_BYTES_MIN) or is_overfull


def _version_of(origin: str, entry: Entry) -> Version:
    return Version(f"{origin}-{entry.id}", datetime_of(entry.timestamp), entry.label)
