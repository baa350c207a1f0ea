"""Deletes rows and log entries of replicated streams; see `replica/deleting.py`. Each of their rows has one event.

Each request is one transaction under the journal's lock, with one statement for each table, however many streams it
has. A blank or a thinned entry is deleted and inserted again, so the role needs no right to update these tables.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from calliope.limits import POSITION_MAX
from calliope.stores.postgres.additions import allow_deletions
from calliope.stores.postgres.bases import delete_thinned_bases
from calliope.stores.postgres.client.rows import Connection, fetched, insert_statement, inserted
from calliope.stores.postgres.removing.steps import note_removed
from calliope.stores.record import StoredRecord
from calliope.stores.replica.deleting import (
    BLANK_END,
    BLANK_START,
    GENERATION,
    GONE,
    Thinned,
    blank_of,
    check_erasable,
    generation_after,
)
from calliope.stores.replica.short_entries import SHORT_BODY
from calliope.stores.rows.event_rows import ALL_COLUMNS, checksum_seed, row_of

_RIGHTS = {
    "DELETE": "stream event event_key event_tag event_summary stream_version log_entry removed_range removed_start",
    "INSERT": "removed_range removed_start",
    "UPDATE": "removed_start",
}
_LACKING = (
    "SELECT format('GRANT %%s ON %%s TO %%I;', %(right)s::text, string_agg(format('%%I.%%I', current_schema(), name),"
    " ', '), current_user) FROM unnest(%(tables)s::text[]) AS name"
    " WHERE NOT coalesce(has_table_privilege(to_regclass(name), %(right)s::text), true) HAVING count(*) > 0"
)
_PUT_GENERATION = "INSERT INTO replica_fact VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET value = excluded.value"
_TAKE_ROWS = (
    "DELETE FROM event WHERE position = ANY (%(positions)s::bigint[]) RETURNING stream, position, sequence_number, type"
)
_FIRST_LEFT = (
    "SELECT asked, (SELECT sequence_number FROM event WHERE stream = asked"
    " AND NOT (substr(attributes, 1, 2) = %(start)s AND substr(attributes, length(attributes)) = %(end)s)"
    " ORDER BY sequence_number LIMIT 1) FROM unnest(%(streams)s::bigint[]) AS asked"
)
_TAKE_BLANKS = (
    "DELETE FROM event WHERE position = ANY (ARRAY(SELECT position"
    " FROM unnest(%(streams)s::bigint[], %(firsts)s::bigint[]) AS asked (id, first), LATERAL (SELECT position"
    f" FROM event WHERE stream = id AND sequence_number < coalesce(first, {POSITION_MAX}) OFFSET 0) AS blanks))"
    " RETURNING position"
)
_DELETE_KEYS = (
    "DELETE FROM event_key WHERE (stream, event_id, position) IN"
    " (SELECT * FROM unnest(%s::bigint[], %s::text[], %s::bigint[]))"
)
_DELETE_TAGS = "DELETE FROM event_tag WHERE (tag, position) IN (SELECT * FROM unnest(%s::text[], %s::bigint[]))"
_END_WRITERS = (
    "UPDATE stream_version SET token = gone FROM unnest(%s::bytea[], %s::bigint[], %s::text[], %s::bigint[])"
    " AS dot (gone, id, name, number) WHERE stream = id AND writer = name AND counter = number"
)
_INSERT_BLANKS = insert_statement(
    f"event ({ALL_COLUMNS})", "bigint", "bigint", "bigint", "integer", "integer", "bigint", "bytea", "bytea", "bigint"
)
_PUT_STARTS = (
    insert_statement("removed_start", "bigint", "bigint", "bigint")
    + b" ON CONFLICT (stream) DO UPDATE SET through = excluded.through"
)
_TAKE_ENTRIES = (
    "DELETE FROM log_entry WHERE position = ANY (ARRAY(SELECT position"
    " FROM unnest(%(logs)s::text[], %(numbers)s::bigint[]) AS asked (name, wanted) JOIN replica_log ON log_id = name,"
    " LATERAL (SELECT position FROM log_entry WHERE log = id AND log_entry.number = wanted OFFSET 0) AS entry))"
    " RETURNING (SELECT log_id FROM replica_log WHERE id = log), position, log, number, substr(body, 1, 1)"
)
_INSERT_ENTRIES = insert_statement("log_entry", "bigint", "bigint", "bigint", "text", "bigint", "bytea")


class _Taken(NamedTuple):
    stream: int
    position: int
    sequence_number: int
    type_number: int


def missing_grants(connection: Connection) -> str:
    """Return the statements that allow the role to delete replicated events; empty if it has these rights."""
    asked = [{"right": right, "tables": tables.split()} for right, tables in _RIGHTS.items()]
    return " ".join(grant for each in asked for (grant,) in fetched(connection, _LACKING, each))


@dataclass(frozen=True, slots=True)
class EraseRows:
    """A request to delete rows. It needs a transaction of its own, because it does not see staged rows."""

    records: Sequence[StoredRecord]

    def __call__(self, connection: Connection) -> None:
        """Delete the records that are still there; see `Store.erase_replicated`."""
        state = "SELECT head, (SELECT value FROM replica_fact WHERE name = %(name)s) FROM journal"
        ((head, fact),) = fetched(connection, state, {"name": GENERATION})
        check_erasable(self.records, head)
        if fact is None:
            allow_deletions(connection)
        records = {record.position: record for record in self.records}
        rows = [*map(_Taken._make, fetched(connection, _TAKE_ROWS, {"positions": [*records]}))]
        writers = _close_gaps(connection, rows, records) if rows else []
        connection.execute(_PUT_GENERATION, (GENERATION, b"%d" % generation_after(int(fact or 1), writers)))
        # A writer that finds an unexpected highest stream number forgets its streams and its generation.
        connection.execute("UPDATE journal SET streams = streams + 1")


def _close_gaps(connection: Connection, rows: Sequence[_Taken], records: Mapping[int, StoredRecord]) -> list[str]:
    """Bring the streams in order that have lost some rows. Return the writers of those that have disappeared."""
    attributes = [(row, records[row.position].attributes) for row in rows]
    _each(connection, _DELETE_KEYS, [(r.stream, a.event_id, r.position) for r, a in attributes if a.event_id])
    _each(connection, _DELETE_TAGS, [(tag, row.position) for row, each in attributes for tag in each.tags])

    asked = {"streams": sorted({row.stream for row in rows}), "start": BLANK_START, "end": BLANK_END}
    firsts = dict[int, int | None](fetched(connection, _FIRST_LEFT, asked))  # None: no event is left
    older = fetched(connection, _TAKE_BLANKS, {"streams": [*firsts], "firsts": [*firsts.values()]})
    blanks = [row for row in rows if (firsts[row.stream] or row.sequence_number) < row.sequence_number]
    inserted(connection, _INSERT_BLANKS, [_blank_row(row, records[row.position]) for row in blanks])
    gone = ({row.position for row in rows} - {row.position for row in blanks}) | {position for (position,) in older}
    if gone:
        note_removed(connection, [(position, position) for position in gone])

    # Position 0: the ledger tells readers across streams, if need be.
    inserted(connection, _PUT_STARTS, [(stream, first - 1, 0) for stream, first in firsts.items() if (first or 0) > 1])
    going_on = [(row.stream, records[row.position]) for row in rows if firsts[row.stream]]
    _each(connection, _END_WRITERS, [(GONE, id_, each.writer, each.version[each.writer]) for id_, each in going_on])
    return _delete_streams(connection, [stream for stream, first in firsts.items() if first is None])


def _blank_row(row: _Taken, record: StoredRecord) -> tuple[object, ...]:
    return row_of(blank_of(record), row.stream, (row.type_number, checksum_seed(record.stream_id, record.type)))


def _delete_streams(connection: Connection, streams: list[int]) -> list[str]:
    if not streams:
        return []
    asked = {"streams": streams}
    connection.execute("DELETE FROM removed_start WHERE stream = ANY (%(streams)s::bigint[])", asked)
    connection.execute("DELETE FROM stream WHERE id = ANY (%(streams)s::bigint[])", asked)
    statement = "DELETE FROM stream_version WHERE stream = ANY (%(streams)s::bigint[]) RETURNING writer"
    return [writer for (writer,) in fetched(connection, statement, asked)]


def _each(connection: Connection, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
    inserted(connection, statement.encode(), rows)


@dataclass(frozen=True, slots=True)
class ThinEntries:
    """A request to replace entries by what is left of them. It needs a transaction of its own, as `EraseRows` does."""

    entries: Thinned

    def __call__(self, connection: Connection) -> None:
        """Replace the entries that are still there; see `Store.thin_entries`."""
        rests = {(entry.log_id, entry.number): rest for entry, rest in self.entries}
        asked = {"logs": [log_id for log_id, _ in rests], "numbers": [number for _, number in rests]}
        taken = fetched(connection, _TAKE_ENTRIES, asked)
        rows = [
            (position, log, number, rest.kind, rest.checksum, rest.body)
            for log_id, position, log, number, _ in taken
            if (rest := rests[log_id, number]) is not None
        ]
        inserted(connection, _INSERT_ENTRIES, rows)
        if any(start == SHORT_BODY for *_, start in taken):
            delete_thinned_bases(connection)
