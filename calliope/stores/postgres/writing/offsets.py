"""Saves the offsets of projections without the journal's lock, so that the server can share one sync among workers.

A partition saves its offset after each event. Behind the lock, all workers together would handle less than one event
for each sync. An offset needs no place in the order of writes: each is a row of its own, and the highest counts. So it
does no harm if a statement is repeated, or arrives late over a lost connection.

It does need the checks that come with the lock. After a restore, an offset beyond the journal's end would hide the
next events. So the statement checks that the tables are the same ones and have all known events. If not, it writes
nothing, and the usual way follows and finds out why.

Notes of elections keep the lock: their order matters, and `domain/reacting/silence.py` relies on that wait.
"""

from calliope.stores.postgres.client.rows import Connection
from calliope.stores.postgres.writing.batches import ON_SAME_SNAPSHOT, Requests, SaveSnapshot

_PREFIX = "calliope:projection:"

_SAVE = (
    "INSERT INTO snapshot SELECT saved.* FROM journal, unnest({arrays}) AS saved"
    f" WHERE journal.tableoid = %s AND head >= %s {ON_SAME_SNAPSHOT}"
).format(
    arrays=", ".join(f"%s::{kind}[]" for kind in ("text", "bigint", "text", "bigint", "bigint", "bytea", "bigint"))
)


def save_offsets(connection: Connection, batch: Requests, known_head: int) -> bool:
    """Write and commit a batch if it has only offsets, and the journal is as known; return whether it was written."""
    rows = {}
    for pending in batch:
        request = pending.request
        if not isinstance(request, SaveSnapshot) or not str(request.row[0]).startswith(_PREFIX):
            return False
        rows[request.row[:2]] = request.row  # one statement must not write a row twice
    if not rows:
        return False
    columns = map(list, zip(*rows.values(), strict=True))
    cursor = connection.execute(_SAVE.encode(), (*columns, connection.table, known_head), prepare=True)
    return cursor.rowcount > 0
