"""`Notes`: keeps in the journal how far the tags of each type were compared, so that a restart need not repeat it.

All notes are one snapshot: a msgpack map from a key to [position, last untagged position, anchor]. Both digests have 16
bytes, so the snapshot has no personal data.

    key     a digest of the type's name, of `recipe_digest`, and of the archive that was read
    anchor  a digest of the journal's id, its last restore, and the position, stamp and number of tags of a record

The record of an anchor can be deleted. So each note has a spare at an earlier position, under the digest of its key.
Release 0.4.0 also writes keys without a position, which mean nothing here.

Invariant: the position counts only if key and anchor are the same now. A note that is lost only costs time.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import blake2b

import anyio
import msgspec

from calliope.errors import CalliopeError
from calliope.events.bookmark import stamp_of
from calliope.events.tag_recipe import UndescribableError, recipe_digest
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import Selection, StoredType, encode_plain
from calliope.stores.restoring import last_restore
from calliope.streams.conditional.whole_journal import WholeJournal

NOTES_ID = "calliope:compared-tags"

NOTES_MAX = 4_000
"""The maximum number of notes. Those that were not renewed for the longest time are dropped."""

SPARE_DISTANCE = 1_000
"""The number of positions between a note and its spare."""

SAVE_SECONDS_MAX = 1.0
"""How long a query waits for the journal to save notes."""

_TYPE = StoredType("calliope.compared_tags", 1)
_decode = msgspec.msgpack.Decoder(dict[bytes, tuple[int, int, bytes]]).decode
_logger = logging.getLogger(__name__)


class Notes:
    """Loads and saves the notes of one journal."""

    def __init__(self, reader: WholeJournal) -> None:
        self._reader = reader

    def key_of(self, name: str, classes: Iterable[type]) -> bytes | None:
        """Return the key for a stored type and its classes, or None if a note could outlive a change of their tags."""
        try:
            return _digest(name, sorted(set(map(recipe_digest, classes))), self._reader.archive_id)
        except UndescribableError as error:
            _logger.info("each start compares the tags of all events of type %r: they may depend on %s", name, error)
            return None

    async def load(self, keys: Mapping[str, bytes]) -> dict[str, tuple[int, int]]:
        """Return the compared position and the last untagged one, for those types that have a note."""
        notes = await self._stored()
        found = await self._checked(notes, keys)
        return found | await self._checked(notes, {name: _digest(keys[name]) for name in found if not found[name][0]})

    async def _checked(
        self, notes: Mapping[bytes, tuple[int, int, bytes]], keys: Mapping[str, bytes]
    ) -> dict[str, tuple[int, int]]:
        found = {name: notes[key] for name, key in keys.items() if key in notes}
        anchors = {position: await self.anchors(position) for position in {note[0] for note in found.values()}}
        # An untagged position that is too high makes queries slower, never wrong.
        return {name: (at if anchor in anchors[at] else 0, last) for name, (at, last, anchor) in found.items()}

    async def save(self, through: int, last_untagged: Mapping[bytes, int], setbacks: int) -> None:
        """Note that some types were compared through a position, unless the journal has had more setbacks since."""
        with if_possible():
            new, earlier = {}, max(through - SPARE_DISTANCE, 0)
            if earlier and (anchor := await self.anchor(earlier)):
                new = {_digest(key): (earlier, last, anchor) for key, last in last_untagged.items()}
            anchor = await self.anchor(through)
            if anchor is not None and setbacks == len(self._reader.tail.setbacks):
                await self._add(new | {key: (through, last, anchor) for key, last in last_untagged.items()})

    async def _add(self, new: Mapping[bytes, tuple[int, int, bytes]]) -> None:
        kept = [(key, note) for key, note in (await self._stored()).items() if key not in new]
        payload = encode_plain(dict([*kept, *new.items()][-NOTES_MAX:]))
        await self._reader.journal_store.save_snapshot(StoredSnapshot(NOTES_ID, 0, _TYPE, 0, payload))

    async def _stored(self) -> dict[bytes, tuple[int, int, bytes]]:
        found = await self._reader.load_snapshot(NOTES_ID, through=0)
        return {} if found is None or found.payload is None or found.type != _TYPE else _decode(found.payload)

    async def anchor(self, position: int) -> bytes | None:
        """Return the anchor of the first record from a position on, or None if there is none."""
        return next(iter(await self.anchors(position)), None)

    async def anchors(self, position: int) -> list[bytes]:
        """Return that anchor, and its earlier form. That is only read: a deleted payload could be guessed from it."""
        page = await self._reader.read_all(Selection(skip_removed=True), after=max(position - 1, 0), limit=1)
        if not page.records:
            return []
        record, journal = page.records[0], (self._reader.journal_id, (await last_restore(self._reader)).name)
        return [
            _digest(*journal, record.position, stamp_of(record), len(record.attributes.tags)),
            _digest(*journal, record),
        ]


@contextmanager
def if_possible() -> Iterator[None]:
    """Give up saving a note if the journal fails or takes long."""
    try:
        with anyio.move_on_after(SAVE_SECONDS_MAX):
            yield
    except CalliopeError as error:  # the journal is read-only, full or away
        _logger.debug("the next start repeats some work, because no note was saved: %s", error)


def _digest(*parts: object) -> bytes:
    return blake2b(encode_plain(parts), digest_size=16).digest()
