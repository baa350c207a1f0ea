"""Rows of the snapshot table. The checksum covers every column that readers get."""

from collections.abc import Sequence
from typing import Any
from zlib import crc32

import msgspec

from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType


def snapshot_row(snapshot: StoredSnapshot) -> tuple[str | int | bytes | None, ...]:
    """Return the row for a snapshot."""
    return (
        snapshot.snapshot_id,
        snapshot.sequence_number,
        *snapshot.type,
        snapshot.timestamp,
        snapshot.payload,
        snapshot_checksum(snapshot),
    )


def checked_snapshot(snapshot_id: str, row: Sequence[Any]) -> StoredSnapshot:
    """Return the snapshot of a row that lacks only the id. If the checksum is wrong, the snapshot has no payload."""
    sequence_number, name, schema_version, timestamp, payload, checksum = row
    snapshot = StoredSnapshot(snapshot_id, sequence_number, StoredType(name, schema_version), timestamp, payload)
    return snapshot if snapshot_checksum(snapshot) == checksum else msgspec.structs.replace(snapshot, payload=None)


def listed_snapshot(snapshot_id: str, row: Sequence[Any]) -> StoredSnapshot:
    """Return the snapshot of a row that lacks the id, the payload and the checksum."""
    sequence_number, name, schema_version, timestamp = row
    return StoredSnapshot(snapshot_id, sequence_number, StoredType(name, schema_version), timestamp, None)


def snapshot_checksum(snapshot: StoredSnapshot) -> int:
    """Return the CRC-32 of all columns that readers get."""
    described = (
        f"{snapshot.snapshot_id}\0{snapshot.sequence_number}\0{snapshot.type.name}\0"
        f"{snapshot.type.schema_version}\0{snapshot.timestamp}\0"
    )
    return crc32(snapshot.payload or b"", crc32(described.encode()))
