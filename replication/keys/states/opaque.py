"""Stored states that this program cannot decode. It can still read which operations they contain.

It cannot merge them, so it keeps each state that no other one contains. A program that can decode them merges them.
"""

from collections.abc import Iterable
from zlib import crc32

import msgspec

from crdts import MalformedOperationError, VersionVector
from crdts.crdt import version_in
from replication.keys.states.record import TypeRecord

COPY_MARK = "~copy~"
"""Separates the name of a type from a checksum, if there are several states of the type that only another program can
merge."""


def without_copy_mark(type_name: str) -> str:
    """Return the name of a type from the name of one of its states."""
    return type_name.partition(COPY_MARK)[0]


def version_of(part: TypeRecord) -> VersionVector:
    """Return the version of a state; an empty one if a later release has changed its format."""
    try:
        return version_in(part.body)
    except MalformedOperationError:
        return VersionVector()


def newest(parts: Iterable[TypeRecord]) -> list[TypeRecord]:
    """Return those states of a type that no other one contains. Of equal states, return the first."""
    kept: list[TypeRecord] = []
    for part in parts:
        if not any(_contains(each, part) for each in kept):
            kept = [*(each for each in kept if not _contains(part, each)), part]
    return kept


def named_apart(type_name: str, parts: Iterable[TypeRecord]) -> list[TypeRecord]:
    """Return states of a type under different names."""
    return [
        msgspec.structs.replace(part, type_name=f"{type_name}{COPY_MARK}{crc32(part.body):08x}" if index else type_name)
        for index, part in enumerate(parts)
    ]


def _contains(part: TypeRecord, other: TypeRecord) -> bool:
    # The writer of a clear may be forgotten, so the versions alone do not show which state is newer.
    if not VersionVector(part.cleared or {}).descends(VersionVector(other.cleared or {})):
        return False
    version = version_of(other)
    return version_of(part).descends(version) if version else part.body == other.body
