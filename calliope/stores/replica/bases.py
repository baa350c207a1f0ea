"""Long versions of replicated events: a row stores only the difference from a *base*, which is a whole version.

A version names every writer that its event has observed, so whole versions grow with the square of a stream's writers.
The event's row, its log entry (`short_entries.py`) and its writer's row each contain the `Difference` instead. No code
outside the store sees a difference.

A difference from the previous event would be smaller. But a reader would then need the whole chain, one damaged page
would hide all later events, and archiving could free nothing.

Invariants:

* A base commits with its first event, and never changes. The position of that event is its number.
* New rows use only the newest base of their stream. So a base serves no event from the next base's `sequence_number`
  on, and no entry after the next base's `log_position`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from typing import NamedTuple, Protocol
from zlib import crc32

import msgspec

from calliope.errors import CorruptRecordError
from calliope.limits import POSITION_MAX
from calliope.runtime.recent import Recent
from calliope.stores.record import SHORT_ATTRIBUTES, BaseKey, Difference, ShortAttributes, decode_attributes
from calliope.stores.replica.short_entries import SHORT_BODY, bases_in, short_body, whole_body
from calliope.stores.replica.stream_versions import decode_observed, encode_observed, raise_counters
from calliope.stores.rows.event_rows import ATTRIBUTES, Row
from calliope.stores.versioned import LogEntry, Versioned

BASES_CACHED_MAX = 32
"""How many decoded bases a connection keeps."""

CACHED_BYTES_MAX = 8 * 1024 * 1024
"""About how many bytes of encoded bases a connection keeps. A read across streams needs one base for each stream."""

_NAME_BYTES = 40  # a usual writer in an encoded version

_LACKING = -1  # in a difference, the counter of a writer that only the base names
_UNCHANGED = msgspec.Raw(encode_observed({}))
_DIFFERENCE = b"\x93"  # an array; a whole version is a map

_encode_sorted = msgspec.msgpack.Encoder(order="sorted").encode
_decode_difference = msgspec.msgpack.Decoder(Difference).decode


class BaseStart(NamedTuple):
    """Where a base begins.

    Attributes:
        key: names the base.
        sequence_number: the number of its first event.
        log_position: the end of the log after its commit; 0 before that commit.
    """

    key: BaseKey
    sequence_number: int
    log_position: int = 0


NewBases = list[tuple[BaseStart, bytes]]
"""The bases that a transaction must insert, each with its encoded version."""


class BaseRows(Protocol):
    """The stored bases, as one connection sees them."""

    def version(self, key: BaseKey) -> bytes | None:
        """Return the encoded version of a base without checking it, or None if it is missing."""
        ...

    def versions(self, keys: Sequence[BaseKey]) -> Mapping[BaseKey, bytes]:
        """Return the versions of several bases, as far as that is faster than reading them one by one."""
        ...

    def newest(self, stream: int) -> BaseStart | None:
        """Return the newest base of a stream, or None."""
        ...

    def may_add(self) -> bool:
        """Return whether this connection can store a base."""
        ...


class Bases:
    """Converts long versions to differences and back, with one connection. Only one thread at a time may use it."""

    def __init__(self, rows: BaseRows) -> None:
        self._rows = rows
        # After a rollback or a restore, a position can have another base. So a key includes the checksum.
        self._cached: Recent[BaseKey, dict[str, int]] = Recent(BASES_CACHED_MAX)
        self._encoded: dict[BaseKey, bytes] = {}
        self._encoded_bytes = 0
        self._last_read: BaseKey | None = None
        self._new: dict[BaseKey, tuple[int, bytes]] = {}
        self._cuts: dict[tuple[str, bytes], Difference] = {}

    # Reading. Archiving deletes bases, so a base may be gone after the transaction that has read the difference.

    def version(self, difference: Difference) -> dict[str, int]:
        """Return a new dictionary with the whole version.

        Raises:
            CorruptRecordError: the base or the difference is damaged or missing.
        """
        version = self._copy_of(difference.base)
        if difference.changed != _UNCHANGED:
            changed = _changed(difference)
            version |= changed
            if len(version) != difference.size:
                for name in [name for name, counter in changed.items() if counter == _LACKING]:
                    del version[name]
        return version

    def merge_into(self, counters: dict[str, int], differences: Sequence[Difference]) -> None:
        """Raise counters to several versions. Each base is merged only once. Raises as `version` does."""
        replaced: dict[BaseKey, set[str]] = {}  # a counter of a base does not count if every difference replaces it
        for difference in differences:
            changed, key = _changed(difference), difference.base
            raise_counters(counters, changed)
            replaced[key] = replaced[key] & changed.keys() if key in replaced else set(changed)
        self._fetch(differences)
        for key, names in replaced.items():
            raise_counters(counters, self._copy_of(key) | dict.fromkeys(names, _LACKING))

    def whole(self, entry: LogEntry) -> LogEntry:
        """Return the entry of a row. If that is impossible, the result does not match its checksum."""
        if entry.body[:1] == SHORT_BODY:
            with suppress(CorruptRecordError, ValueError):
                body = whole_body(entry.body, lambda difference: _encode_sorted(self.version(difference)))
                return msgspec.structs.replace(entry, body=body)
        return entry

    def read_ahead(self, rows: Iterable[Row]) -> None:
        """Read the bases of some event rows with one statement."""
        with suppress(ValueError):  # the reader of a damaged row reports it
            short = [decode_attributes(row[ATTRIBUTES]) for row in rows if row[ATTRIBUTES][:2] in SHORT_ATTRIBUTES]
            self._fetch([each.observed for each in short if isinstance(each, ShortAttributes)])

    # Writing, while the connection holds the journal's lock.

    def newest(self, stream: int) -> BaseStart | None:
        """Return the newest stored base of a stream, or None."""
        return self._rows.newest(stream)

    def difference(self, change: Versioned, newest: BaseStart, sequence_number: int) -> Difference | None:
        """Return the difference for a change whose last event has this number; None if a new base is cheaper."""
        try:
            base = self._decoded(newest.key)
        except CorruptRecordError:
            return None  # a write does not depend on a damaged base
        observed = change.observed
        changed = {name: counter for name, counter in observed.items() if base.get(name) != counter}
        if len(base) + sum([name not in base for name in changed]) > len(observed):  # seldom, so count first
            changed |= dict.fromkeys(sorted(base.keys() - observed.keys()), _LACKING)
        # Differences grow. Once they have added up to about the size of a base, a new one pays off.
        if len(changed) * (sequence_number + 1 - newest.sequence_number) > len(base):
            return None
        difference = Difference(newest.key, len(observed), msgspec.Raw(encode_observed(changed)))
        self._cuts[change.stream_id, _encode_sorted(observed)] = difference
        return difference

    def begin(self, change: Versioned, stream: int, position: int, sequence_number: int) -> Difference | None:
        """Stage the version of a change as a base, with the place of its first event; None if that is not allowed."""
        if not self._rows.may_add():
            return None
        encoded = _encode_sorted(change.observed)
        key = stream, position, crc32(encoded)
        self._new[key] = sequence_number, encoded
        difference = self._cuts[change.stream_id, encoded] = Difference(key, len(change.observed), _UNCHANGED)
        return difference

    def finish(
        self, entries: list[tuple[int, LogEntry]], log_position: int
    ) -> tuple[list[tuple[int, LogEntry]], NewBases]:
        """Return the entries of a transaction as their rows store them, and its new bases."""
        if not self._cuts:
            return entries, []
        short = [(at, msgspec.structs.replace(entry, body=short_body(entry, self._cuts))) for at, entry in entries]
        new = [(BaseStart(key, first, log_position), encoded) for key, (first, encoded) in self._new.items()]
        self.forget_staged()
        return short, new

    def forget_staged(self) -> None:
        """Forget what a transaction has staged."""
        self._new, self._cuts = {}, {}

    def _fetch(self, differences: Iterable[Difference]) -> None:
        """Put the bases of some differences into the cache, as far as they fit."""
        sizes = {each.base: each.size * _NAME_BYTES for each in differences if each.base not in self._encoded}
        keys = [key for key, total in zip(sizes, accumulate(sizes.values()), strict=True) if total <= CACHED_BYTES_MAX]
        if len(keys) > 1:
            self._keep({key: encoded for key, encoded in self._rows.versions(keys).items() if crc32(encoded) == key[2]})

    def _copy_of(self, key: BaseKey) -> dict[str, int]:
        # A copy is faster than decoding. But among many streams, a decoded base leaves the cache before its next use.
        if key == self._last_read or key in self._cached:
            return self._decoded(key).copy()
        self._last_read = key
        return decode_observed(self._encoded.get(key) or self._read(key))

    def _decoded(self, key: BaseKey) -> dict[str, int]:
        base = self._cached.get(key)
        if base is None:
            base = self._cached[key] = decode_observed(self._encoded.get(key) or self._read(key))
        return base

    def _read(self, key: BaseKey) -> bytes:
        if key in self._new:
            return self._new[key][1]
        _, position, checksum = key
        encoded = self._rows.version(key)
        if encoded is None or crc32(encoded) != checksum:
            raise CorruptRecordError(None, f"the version that was stored at position {position} is damaged or missing")
        self._keep({key: encoded})
        return encoded

    def _keep(self, bases: dict[BaseKey, bytes]) -> None:
        size = sum(map(len, bases.values()))
        if self._encoded_bytes + size > CACHED_BYTES_MAX:
            self._encoded, self._encoded_bytes = {}, 0
        self._encoded |= bases
        self._encoded_bytes += size


def stored_observed(encoded: bytes) -> dict[str, int] | Difference:
    """Return the version in a writer's row."""
    return _decode_difference(encoded) if encoded[:1] == _DIFFERENCE else decode_observed(encoded)


def unused_bases(
    starts: Sequence[BaseStart], removed_through: int, first_entry: int, writers: Callable[[], Iterable[bytes]]
) -> list[BaseKey]:
    """Return the bases of a stream that no event, no entry and no writer names. An entry can outlive its event's row.

    Args:
        starts: the bases of the stream, in order.
        removed_through: the rows up to this sequence number are gone.
        first_entry: no entry of events is left before this log position.
        writers: returns the versions in the rows of the stream's writers.
    """
    unused = {
        base.key
        for base, following in pairwise(starts)
        if following.sequence_number <= removed_through + 1 and following.log_position < first_entry
    }
    try:
        named = {_decode_difference(each).base for each in (writers() if unused else ()) if each[:1] == _DIFFERENCE}
    except msgspec.DecodeError:
        return []  # a damaged row may name any base
    return sorted(unused - named)


def thinned_bases(
    streams: Iterable[tuple[Sequence[BaseStart], int | None, Callable[[], Iterable[bytes]]]],
    short_bodies: Callable[[], Iterable[bytes]],
) -> list[BaseKey]:
    """Return the bases that deleted events have left. Entries leave the middle of the log, so it must be searched.

    Args:
        streams: for each stream with bases, the arguments of `unused_bases`. The number is None if it has disappeared.
        short_bodies: returns the bodies of the entries with differences.
    """
    unused: dict[int, BaseKey] = {}  # by position: the key of a stream that has disappeared may have lost its number
    for starts, through, writers in streams:
        keys = (
            [each.key for each in starts] if through is None else unused_bases(starts, through, POSITION_MAX, writers)
        )
        unused |= {key[1]: key for key in keys}
    try:
        for body in short_bodies() if unused else ():
            for _, position, _ in bases_in(body):
                unused.pop(position, None)
    except ValueError:
        return []  # a damaged entry may name any base
    return sorted(unused.values())


def _changed(difference: Difference) -> dict[str, int]:
    try:
        return decode_observed(difference.changed)
    except ValueError as error:  # a writer's row has no checksum
        raise CorruptRecordError(None, f"the version of a writer cannot be decoded: {error}") from None
