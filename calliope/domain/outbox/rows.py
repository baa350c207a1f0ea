"""The stored format of an outbox: two tables in the application's database.

The first table has a row for each call of `add`:

    id            orders the rows. Ids can commit out of order, so no reader may remember "the last id".
    stream_id     the stream
    event_id      identifies the request in the journal
    events        a CRC-32 (4 bytes, big-endian) of the rest: a msgpack array of [type, version, payload, attributes].
                  Payload and attributes are encoded as in the journal, so personal fields are encrypted.
    tried_after   NULL if no relay has tried the row. Otherwise the journal may have it after this position.
    error         why the row is parked, or NULL

The second table, whose name ends with `_state`, has one row; see `State`. If the tables were created from their
declaration (`declaring.py`), the first relay inserts it.
"""

import re
from collections.abc import Sequence
from functools import cache
from typing import Literal, NamedTuple
from zlib import crc32

import msgspec

from calliope.errors import shortened
from calliope.stores.record import NewEvent, StoredType, decode_attributes, encode_attributes, encode_plain

FORMAT_VERSION = 1

Dialect = Literal["sqlite", "postgresql"]

_decode = msgspec.msgpack.Decoder(list[tuple[str, int, bytes, bytes]]).decode


class Row(NamedTuple):
    """A row that waits for the relay."""

    id: int
    stream_id: str
    event_id: str
    events: bytes
    tried_after: int | None


class State(NamedTuple):
    """The row of the second table.

    Attributes:
        format: the version of the stored format.
        outbox_id: random; it distinguishes the outboxes that feed one journal.
        journal_id: the journal that the outbox feeds (`journals.py`); None before the first relay.
        restore: the name of that journal's last restore.
        batches: how many batches the relays have begun.
        position: the journal's head when the last batch began.
    """

    format: int
    outbox_id: str
    journal_id: str | None
    restore: str
    batches: int
    position: int


def checked_table(table: object) -> str:
    """Return the name of a table if it is safe in SQL without quotes.

    Raises:
        ValueError: it is not.
    """
    if not isinstance(table, str) or not re.fullmatch(r"([a-z_][a-z0-9_]{0,62}\.)?[a-z_][a-z0-9_]{0,49}", table):
        raise ValueError(
            f"table must be a name or schema.name of at most 50 characters from a-z, 0-9 and _, not {shortened(table)}"
        )
    return table


def definitions(table: str, dialect: Dialect) -> list[str]:
    """Return the statements that create the tables. Repeating them changes nothing."""
    key, binary, random = {
        "sqlite": ("INTEGER PRIMARY KEY AUTOINCREMENT", "BLOB", "lower(hex(randomblob(16)))"),
        "postgresql": ("BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "BYTEA", "gen_random_uuid()::text"),
    }[dialect]
    index = f"{table.rpartition('.')[2]}_parked"
    create_index = f"CREATE INDEX IF NOT EXISTS {index} ON {table} (stream_id) WHERE error IS NOT NULL"
    if dialect == "postgresql":  # even if the index exists, that statement waits for all writers and blocks new ones
        indexes = f"SELECT relname FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = '{table}'::regclass"
        create_index = f"DO $$ BEGIN IF '{index}' NOT IN ({indexes}) THEN {create_index}; END IF; END $$"
    return [
        (
            f"CREATE TABLE IF NOT EXISTS {table} (id {key}, stream_id TEXT NOT NULL, event_id TEXT NOT NULL,"
            f" events {binary} NOT NULL, tried_after BIGINT, error TEXT)"
        ),
        create_index,
        (
            f"CREATE TABLE IF NOT EXISTS {table}_state (id INTEGER PRIMARY KEY CHECK (id = 1), format INTEGER NOT NULL,"
            " outbox_id TEXT NOT NULL, journal_id TEXT, restore TEXT NOT NULL, batches BIGINT NOT NULL,"
            " position BIGINT NOT NULL)"
        ),
        first_state(table, random),
    ]


def first_state(table: str, outbox_id: str) -> str:
    """Return the statement that inserts the state unless it exists; `outbox_id` is an expression of SQL."""
    return f"INSERT INTO {table}_state VALUES (1, {FORMAT_VERSION}, {outbox_id}, NULL, '', 0, 0) ON CONFLICT DO NOTHING"


def packed(events: Sequence[NewEvent]) -> bytes:
    """Return the column `events` of a row."""
    content = encode_plain([(*each.type, each.payload, encode_attributes(each.attributes)) for each in events])
    return crc32(content).to_bytes(4) + content


def unpacked(column: object) -> list[NewEvent]:
    """Return the events of a row.

    Raises:
        ValueError: the row is damaged.
    """
    if not isinstance(column, bytes) or len(column) <= 4 or crc32(column[4:]).to_bytes(4) != column[:4]:
        raise ValueError("the row is damaged: its checksum does not fit its events")
    attributes_of = cache(decode_attributes)  # a store keeps events together if they share one object
    return [
        NewEvent(StoredType(name, version), payload, attributes_of(attributes))
        for name, version, payload, attributes in _decode(column[4:])
    ]
