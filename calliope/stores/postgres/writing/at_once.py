"""Writes a batch with a single statement, if the journal ends where this process left it.

The usual way takes two round trips: take the lock and read the state of the journal, then write. A process that writes
alone already knows that state. So it stages the batch from memory, and sends one statement that checks the state, takes
the lock, writes and commits. If the journal ends elsewhere, the statement writes nothing, and the usual way follows.

The end of the journal is its head and the highest stream number. Both are in the row that serves as the lock. A server
that waits for that row reads it again when it has the lock (READ COMMITTED;
https://www.postgresql.org/docs/current/transaction-iso.html#XACT-READ-COMMITTED), and the inserted rows depend on the
updated row. So nothing from memory is used before the lock has confirmed it.

A statement may still be on its way when its connection is lost. It does not hold the lock yet, so it can reach the
server after the writer has asked whether it was committed. So if the answer is "no", the writer skips a stream number
(`FENCE`). The journal then no longer ends where the late statement expects it.
"""

from collections.abc import Sequence
from typing import Any

from psycopg.errors import UniqueViolation

from calliope.errors import CalliopeError
from calliope.stores.lanes.commit_lane import Pending
from calliope.stores.postgres.client.rows import Connection, insert_statement
from calliope.stores.postgres.writing.staged import EVENTS, KEYS, TAGS, Staged
from calliope.stores.postgres.writing.streams import PostgresStreams
from calliope.stores.protocol import AppendRequest
from calliope.stores.rows.staging import stage_plain

Batch = Sequence[Pending[Any, object]]

FENCE = "UPDATE journal SET streams = streams + 1"
"""Invalidates a statement of `write_at_once` that has not arrived yet. Execute it while holding the journal's lock."""

_MOVED = "moved AS (UPDATE journal SET head = %s WHERE head = %s AND streams = %s AND tableoid = %s RETURNING head)"
_NOTED = (
    "noted AS (INSERT INTO writer SELECT %s, %s, now() FROM moved"
    " ON CONFLICT (writer_id) DO UPDATE SET batch = excluded.batch, committed = excluded.committed"
    " WHERE writer.batch < excluded.batch)"  # a late batch must not replace the number of a newer one
)
_NOTIFIED = "SELECT pg_notify(%s, %s) FROM moved"


def _statement(*tables: tuple[str, ...]) -> bytes:
    """Return the statement that writes rows to these tables."""
    inserts = [f"rows_of_{table[0].split()[0]} AS ({_insert(*table)})" for table in tables]
    return f"WITH {', '.join([_MOVED, _NOTED, *inserts])} {_NOTIFIED}".encode()


def _insert(table: str, *types: str) -> str:
    return insert_statement(table, *types, given="moved").decode()


_STATEMENTS = {
    (False, False): _statement(EVENTS),
    (True, False): _statement(EVENTS, KEYS),
    (False, True): _statement(EVENTS, TAGS),
    (True, True): _statement(EVENTS, KEYS, TAGS),
}
"""The statements without and with event ids, and without and with tags."""


def are_known_appends(batch: Batch, streams: PostgresStreams) -> bool:
    """Return whether a batch contains only events for plain streams that are in memory."""
    requests = [pending.request for pending in batch]
    stream_ids = [
        request.stream_id for request in requests if type(request) is AppendRequest and request.kind == "plain"
    ]
    return len(stream_ids) == len(requests) and streams.remember(stream_ids)


def stage_appends(batch: Batch, streams: PostgresStreams, staged: Staged) -> bool:
    """Stage events from what is in memory; return whether one statement may write them.

    It may not in three cases: there is nothing to write, so the state of the journal would not be checked; a type is
    new; or a request with an event id was rejected, although it may have been written before. In the last case the
    memory is outdated.
    """
    numbers, may = (staged.stream_count, staged.type_count), True
    for pending in batch:
        pending.error = None
        try:
            pending.reply = stage_plain(streams, pending.request, staged)
        except (CalliopeError, ValueError) as error:
            pending.error = error
            may = may and pending.request.event_id is None
    staged.head = streams.head
    return may and bool(staged.records) and (staged.stream_count, staged.type_count) == numbers


def write_at_once(
    connection: Connection, staged: Staged, known_head: int, noted: tuple[str, int], channel: str
) -> bool:
    """Write and commit everything that was staged, or nothing; return whether it was written.

    Args:
        connection: has no open transaction.
        staged: new events of existing streams and types.
        known_head: the expected end of the journal.
        noted: the writer and the number of the batch.
        channel: the channel on which listeners are notified.
    """
    keys, tags = staged.new_keys, staged.tags
    columns = [list(column) for rows in (keys, tags) for column in zip(*rows, strict=True)]
    news = channel, f"{noted[0]} {staged.head}"
    end = known_head, staged.stream_count, connection.table
    parameters = (staged.head, *end, *noted, *staged.event_columns(), *columns, *news)
    try:
        cursor = connection.execute(_STATEMENTS[bool(keys), bool(tags)], parameters, prepare=True)
    except UniqueViolation:  # the journal already contains an event id of this batch
        return False
    return cursor.fetchone() is not None
