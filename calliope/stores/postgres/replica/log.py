"""The log of a journal in PostgreSQL: its tables, its state, and how a transaction writes to it.

    replica      one row: the current log, the first log, the highest log position, the checkpoint; a version that grows
                 with every change of these or of `replica_log`; the lineage of the database at the last write; the node
                 that holds the journal (see `lease.py`)
    replica_log  a number for each log id, the number of its last entry, its floor, and the version that changed them
    log_entry    one row for each entry; `position` is the order in which this journal stored them
    stream_version
                 for each writer of a replicated stream: its last counter, its token, and what it had observed
    crdt_state   the state of each CRDT key, with a CRC-32
    replica_fact small named facts about this replica and its peers, and the rows of `bases.py`

A commit writes all this together with the events, while it holds the lock on the journal's row. So any number of
processes can add entries, in the order of their commits. No process trusts its memory: the version,
read under the lock, tells whether the memory is up to date. That holds only on one connection: see `log_history.py`.

A database can go back in time: after a restore from a backup, or when a standby takes over that had not received
everything. Then numbers are in use that the database does not know. Its *lineage* reveals this. It consists of the
server's identifier and timeline (https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-TIMELINES)
and of the numbers of the database and the table, which differ in a copy and after a restore from a dump. A writer that
finds another lineage than at the last commit starts a new log, whether or not a node runs. Other causes, such as a disk
that was restored underneath the server, do not change the lineage; a node learns of them from its mark.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, cast

import psycopg

from calliope.stores.postgres.bases import insert_bases
from calliope.stores.postgres.client.rows import Connection as Connection
from calliope.stores.postgres.client.rows import insert_statement, inserted
from calliope.stores.replica.bases import Bases
from calliope.stores.replica.log_batch import LogBatch
from calliope.stores.replica.log_pages import LOG_PAGE_ENTRIES_MAX
from calliope.stores.replica.log_state import LogState
from calliope.stores.replica_store import StoredState
from calliope.stores.rows.state_rows import state_row
from calliope.stores.versioned import LogEntry
from crdts import VersionVector

LOG_TABLES = """
CREATE TABLE replica (
    version bigint NOT NULL,
    log bigint,
    first_log bigint,
    log_position bigint NOT NULL,
    checkpoint bigint NOT NULL,
    forgotten_through bigint NOT NULL,
    lineage text NOT NULL,
    holder text NOT NULL
);
CREATE UNIQUE INDEX only_one_replica ON replica ((true));
ALTER TABLE replica REPLICA IDENTITY FULL;
INSERT INTO replica VALUES (0, NULL, NULL, 0, 0, 0, '', '');
CREATE TABLE replica_log (
    id bigint PRIMARY KEY,
    log_id text COLLATE "C" NOT NULL UNIQUE,
    number bigint NOT NULL,
    floor bigint NOT NULL,
    version bigint NOT NULL
);
CREATE TABLE log_entry (
    position bigint PRIMARY KEY,
    log bigint NOT NULL,
    number bigint NOT NULL,
    kind text NOT NULL,
    checksum bigint NOT NULL,
    body bytea NOT NULL
);
CREATE UNIQUE INDEX log_entry_by_number ON log_entry (log, number);
CREATE TABLE stream_version (
    stream bigint NOT NULL,
    writer text COLLATE "C" NOT NULL,
    counter bigint NOT NULL,
    token bytea NOT NULL,
    observed bytea NOT NULL,
    PRIMARY KEY (stream, writer)
);
CREATE TABLE crdt_state (
    key text COLLATE "C" PRIMARY KEY,
    type_name text NOT NULL,
    body bytea NOT NULL,
    checksum bigint NOT NULL
);
CREATE TABLE replica_fact (
    name text COLLATE "C" PRIMARY KEY,
    value bytea NOT NULL
);
"""

LOG = (
    "SELECT replica.version, log, first_log, log_position, checkpoint, forgotten_through, lineage, holder,"
    " id, log_id, number, floor FROM replica LEFT JOIN replica_log ON replica_log.version > %s"
)
"""Finds the state of the log, and the logs that changed since a version: see `stored_log`."""

ENTRIES_AFTER = (
    "SELECT position, log_id, page.number, kind, checksum, body FROM"
    " (SELECT *, sum(octet_length(body)) OVER (ORDER BY position) AS bytes FROM"
    f" (SELECT * FROM log_entry WHERE position > %s ORDER BY position LIMIT {LOG_PAGE_ENTRIES_MAX}) AS wanted) AS page"
    " JOIN replica_log ON id = log WHERE bytes <= %s ORDER BY position"
)
"""Finds the entries after a log position, up to a total number of bytes."""

HELD_ENTRIES = (
    "SELECT log_entry.position, log_id, log_entry.number, kind, checksum, body"
    " FROM unnest(%s::text[], %s::bigint[]) AS asked (name, asked_number) JOIN replica_log ON log_id = name"
    " JOIN log_entry ON log = id AND log_entry.number = asked_number"
)
"""Finds entries by log id and number."""

_DELETE_OPERATIONS = (
    "WITH gone AS (DELETE FROM log_entry WHERE position > %s AND position <= %s AND kind = 'operations'"
    " RETURNING log, log_entry.number)"
    " SELECT log_id, max(gone.number) FROM gone JOIN replica_log ON id = log GROUP BY log_id"
)
_DELETE_EVENTS = b"DELETE FROM log_entry WHERE position > %s AND position <= %s AND kind = 'events'"
_LINEAGE = (
    "SELECT concat_ws('/', system_identifier, left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_database.oid,"
    " 'replica'::regclass::oid) FROM pg_control_system(), pg_database WHERE datname = current_database()"
)
_INSERT_ENTRIES = insert_statement("log_entry", "bigint", "bigint", "bigint", "text", "bigint", "bytea")
_PUT_LOGS = (
    insert_statement("replica_log", "bigint", "text", "bigint", "bigint", "bigint")
    + b" ON CONFLICT (id) DO UPDATE SET number = excluded.number, floor = excluded.floor, version = excluded.version"
)
_PUT_STATES = (
    insert_statement("crdt_state", "text", "text", "bytea", "bigint")
    + b" ON CONFLICT (key) DO UPDATE SET type_name = excluded.type_name, body = excluded.body,"
    b" checksum = excluded.checksum"
)
_DELETE_STATES = b"DELETE FROM crdt_state WHERE key = ANY (%s::text[])"
_MISSING_GRANT = (
    "SELECT format('GRANT DELETE ON %I.crdt_state TO %I', current_schema(), current_user)"
    " WHERE NOT has_table_privilege('crdt_state', 'DELETE')"
)
_PUT_FACTS = (
    insert_statement("replica_fact", "text", "bytea") + b" ON CONFLICT (name) DO UPDATE SET value = excluded.value"
)
_FORGET_FACTS = b"DELETE FROM replica_fact WHERE name = ANY (%s::text[])"
_UPDATE = (
    b"UPDATE replica SET version = %s, log = %s, first_log = %s, log_position = %s, checkpoint = %s,"
    b" forgotten_through = %s, lineage = %s, holder = %s"
)


@dataclass(frozen=True, slots=True)
class StoredLog:
    """The committed log at one moment.

    Attributes:
        version: grows with every change.
        state: the state of the log.
        numbers: the row of each log id.
        lineage: the lineage of the database at the last write; empty if unknown.
        holder: the node that holds the journal, or was the last to hold it.
        losses: how often this process had found commits of the log lost when it read this.
    """

    version: int = -1
    state: LogState = field(default_factory=LogState)
    numbers: dict[str, int] = field(default_factory=dict)
    lineage: str = ""
    holder: str = ""
    losses: int = 0

    def is_after(self, other: StoredLog) -> bool:
        """Return whether this log replaces another one that this process has read."""
        return (self.losses, self.version) > (other.losses, other.version)

    def continues(self, earlier: StoredLog) -> bool:
        """Return whether commits can have led from another log to this one."""
        if self.version <= earlier.version:
            return self == earlier
        return self.state.continues(earlier.state) and self.numbers.items() >= earlier.numbers.items()


def stored_log(rows: Sequence[tuple[object, ...]], known: StoredLog) -> StoredLog:
    """Return the log from the result of `LOG`, which was executed with the version of `known`."""
    fetched = cast(list[tuple[Any, ...]], rows)
    version, log, first_log, position, checkpoint, forgotten_through, lineage, holder = fetched[0][:8]
    if version == known.version:
        return known
    changed = [row[8:] for row in fetched if row[8] is not None]
    numbers = {**known.numbers, **{log_id: row for row, log_id, _, _ in changed}}
    log_ids = {row: log_id for log_id, row in numbers.items()}
    state = LogState(
        log_ids.get(log, ""),
        log_ids.get(first_log, ""),
        position,
        checkpoint,
        forgotten_through,
        known.state.vector.merge(VersionVector({log_id: number for _, log_id, number, _ in changed})),
        known.state.floor.merge(VersionVector({log_id: floor for _, log_id, _, floor in changed})),
    ).compacted()
    return StoredLog(version, state, numbers, lineage, holder, known.losses)


def entries_of(rows: Sequence[tuple[object, ...]]) -> list[tuple[int, LogEntry]]:
    """Return entries as stored, with their log positions, from the result of `ENTRIES_AFTER` or `HELD_ENTRIES`."""
    return [
        (position, LogEntry(log_id, number, kind, checksum, body))
        for position, log_id, number, kind, checksum, body in cast(list[tuple[Any, ...]], rows)
    ]


def lineage_of(connection: Connection) -> str:
    """Return the lineage of the database; empty if the role may not read it."""
    try:
        row = connection.execute(_LINEAGE).fetchone()
    except psycopg.DatabaseError:
        if connection.closed:
            raise
        return ""
    return "" if row is None else str(row[0])


def grant_to_delete_states(connection: Connection) -> str | None:
    """Return the statement that allows the role to delete states, or None if it has that right."""
    row = connection.execute(_MISSING_GRANT).fetchone()
    return None if row is None else str(row[0])


class PostgresLog:
    """The stored log, within one transaction that holds the journal's lock.

    Args:
        connection: the connection that runs the transaction.
        bases: the bases as that connection sees them.
        before: the log before the transaction.
        held: entries that were already read, by log id and number.
        fences: the fact that names the removed replicas, if the transaction needs it.

    Attributes:
        may_delete_states: whether the role has the right to delete states. If not, an absent state is stored as a row.
    """

    def __init__(
        self,
        connection: Connection,
        bases: Bases,
        before: StoredLog,
        held: dict[tuple[str, int], LogEntry],
        fences: bytes | None = None,
    ) -> None:
        self._fences = fences
        self._connection = connection
        self._bases = bases
        self._before = before
        self._held = held
        self.may_delete_states = True

    def entry(self, log_id: str, number: int) -> LogEntry | None:
        """Return an entry of the journal, or None if only the states include it."""
        if (log_id, number) not in self._held:
            with self._connection.cursor(binary=True) as cursor:
                rows = cursor.execute(HELD_ENTRIES.encode(), ([log_id], [number])).fetchall()
            for _, entry in entries_of(rows):
                self._held[log_id, number] = entry
        stored = self._held.get((log_id, number))
        return stored and self._bases.whole(stored)

    def fences(self) -> bytes | None:
        """Return the fact that names the removed replicas, or None."""
        return self._fences

    def delete_operations(self, after: int, through: int) -> dict[str, int]:
        """Delete operations; see `LogTables`."""
        rows = self._connection.execute(_DELETE_OPERATIONS.encode(), (after, through)).fetchall()
        return dict(cast(list[tuple[str, int]], rows))

    def insert(self, batch: LogBatch, lineage: str, holder: str) -> StoredLog:
        """Write everything that a batch collected; return the resulting log. Do not wait for the server's answers."""
        batch.finish()
        state, numbers, lineage = batch.state, self._numbers(batch), lineage or self._before.lineage
        connection = self._connection
        short, new_bases = self._bases.finish(batch.entries, state.position)
        entries = [
            (position, numbers[entry.log_id], entry.number, entry.kind, entry.checksum, entry.body)
            for position, entry in short
        ]
        inserted(connection, _INSERT_ENTRIES, entries)
        insert_bases(connection, new_bases)
        for positions in batch.archived:
            connection.execute(_DELETE_EVENTS, positions)
        self._save_states(batch.states)
        inserted(connection, _PUT_FACTS, [(name, value) for name, value in batch.facts.items() if value is not None])
        forgotten = [name for name, fact in batch.facts.items() if fact is None]
        if forgotten:
            connection.execute(_FORGET_FACTS, (forgotten,))
        if (state, holder) == (self._before.state, self._before.holder):
            return self._before
        new = () if numbers is self._before.numbers else numbers.keys() - self._before.numbers.keys()
        changed = sorted({*batch.changed_logs, *new})
        after = StoredLog(self._before.version + 1, state, numbers, lineage, holder, self._before.losses)
        logs = [
            (numbers[log_id], log_id, state.vector[log_id], state.floor[log_id], after.version) for log_id in changed
        ]
        inserted(connection, _PUT_LOGS, logs)
        used, first = numbers.get(state.log_id), numbers.get(state.first_log_id)
        places = state.position, state.checkpoint, state.forgotten_through
        connection.execute(_UPDATE, (after.version, used, first, *places, lineage, holder))
        return after

    def _save_states(self, states: Mapping[str, StoredState]) -> None:
        deleted = {key for key, state in states.items() if state.is_absent and self.may_delete_states}
        inserted(
            self._connection, _PUT_STATES, [state_row(state) for key, state in states.items() if key not in deleted]
        )
        if deleted:
            self._connection.execute(_DELETE_STATES, (list(deleted),))

    def _numbers(self, batch: LogBatch) -> dict[str, int]:
        """Return the row number of each log id. New log ids get the next free numbers."""
        numbers, state = self._before.numbers, batch.state
        used = {*batch.changed_logs, state.log_id, state.first_log_id}
        new = sorted(log_id for log_id in used if log_id and log_id not in numbers)
        if not new:
            return numbers
        last = max(numbers.values(), default=0)
        return {**numbers, **{log_id: last + place for place, log_id in enumerate(new, 1)}}
