"""The rows of the table `writer`, from which a writer learns what became of a batch whose answer it has lost.

The row with the writer's id has the number of its last committed batch. If the server has placed that batch, the rows
"ID 1", "ID 2" and so on have its *places*: the head of the journal, and then the versions of its streams, before it.
"""

from calliope.stores.postgres.client.rows import Connection, fetched

_BATCH = "SELECT batch FROM writer WHERE writer_id = %s"
_PLACES = (
    "SELECT batch FROM generate_series(1, %(count)s::integer) AS place"
    " JOIN writer ON writer_id = %(me)s::text || ' ' || place ORDER BY place"
)
_DELETE = "DELETE FROM writer WHERE split_part(writer_id, ' ', 1) = %s OR committed < now() - interval '7 days'"


def is_last_batch(connection: Connection, writer_id: str, number: int) -> bool:
    """Return whether a writer's last committed batch has this number."""
    return connection.execute(_BATCH, (writer_id,)).fetchone() == (number,)


def places_of(connection: Connection, writer_id: str, count: int) -> list[int]:
    """Return the places of a writer's last batch."""
    return [place for (place,) in fetched(connection, _PLACES, {"me": writer_id, "count": count})]


def delete_rows(connection: Connection, writer_id: str) -> None:
    """Delete the rows of a writer that closes, and all that have not changed for a week."""
    connection.execute(_DELETE, (writer_id,))
