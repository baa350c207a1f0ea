"""Saves the offsets of projections and the renewals of elections, each with a single statement.

A partition saves its offset after each event. Behind the journal's lock, all workers together would handle less than
one event for each sync. An offset needs no place in the order of writes: each is a row of its own, and the highest
counts. So it takes no lock, and the server shares one sync among the workers.

Every worker renews its notes in elections all the time. A renewal must wait for the lock and for the disk like any
other write, because that tells a stall from a dead worker (`domain/reacting/silence.py`). But as one statement, it
keeps the lock for no round trip.

Neither statement has a batch number, because it does no harm if it is repeated, or arrives late over a lost connection.
A late renewal can only bring back an earlier ticket, for which other workers wait a little longer.

Both need the checks of the usual way. After a restore, an offset beyond the journal's end would hide the next events.
So they check that the tables are the same ones and have all known events. If not, they write nothing, and the usual way
follows and finds out why.
"""

from functools import cache

from calliope.stores.notes import RENEWED_ROW
from calliope.stores.postgres.client.rows import Connection
from calliope.stores.postgres.writing.batches import ON_SAME_SNAPSHOT, Requests, SaveSnapshot

_ARRAYS = ", ".join(f"%s::{kind}[]" for kind in ("text", "bigint", "text", "bigint", "bigint", "bytea", "bigint"))

_Rows = dict[tuple[object, ...], tuple[object, ...]]
"""Rows by their keys, because one statement must not write a row twice."""


@cache
def _statement(queued: str | None) -> bytes:
    """Return the statement for offsets; with the condition that waits for the lock, the one for renewals."""
    locking = f" AND {queued} FOR UPDATE" if queued else ""
    return (
        f"WITH known AS (SELECT FROM journal WHERE tableoid = %s AND head >= %s{locking})"
        f" INSERT INTO snapshot SELECT saved.* FROM known, unnest({_ARRAYS}) AS saved {ON_SAME_SNAPSHOT}"
    ).encode()


def save_offsets_and_renewals(connection: Connection, batch: Requests, known_head: int, queued: str) -> bool:
    """Write and commit a batch if it has nothing else, and the journal is as known; return whether all was written.

    `queued` is the condition that waits for the writer's turn; see `lock.py`.
    """
    offsets, renewals = _Rows(), _Rows()
    for pending in batch:
        if not isinstance(pending.request, SaveSnapshot):
            return False
        snapshot_id, number, *_ = row = pending.request.row
        if str(snapshot_id).startswith("calliope:projection:"):
            offsets[snapshot_id, number] = row
        elif str(snapshot_id).startswith("calliope:turn:") and number == RENEWED_ROW:
            renewals[snapshot_id, number] = row
        else:
            return False

    def is_saved(rows: _Rows, statement: bytes) -> bool:
        columns = map(list, zip(*rows.values(), strict=True))
        return connection.execute(statement, (connection.table, known_head, *columns), prepare=True).rowcount > 0

    parts = [(offsets, _statement(None)), (renewals, _statement(queued))]
    return bool(batch) and all(is_saved(rows, statement) for rows, statement in parts if rows)
