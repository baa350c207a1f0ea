"""A projection of numbers into a table of PostgreSQL."""

from dataclasses import dataclass

from calliope import Journal, RecordedEvent, event
from calliope.domain import Projection
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView

PATIENCE_SECONDS = 60.0

NUMBER = (
    "CREATE TABLE IF NOT EXISTS number (id SERIAL PRIMARY KEY, n INTEGER NOT NULL,"
    " d INTEGER GENERATED ALWAYS AS (n * 2) STORED)"
)

INSERT = "INSERT INTO number (n) VALUES (:n)"


@event("projection-postgres-test-counted")
@dataclass(frozen=True)
class Counted:
    n: int


def inserting(journal: Journal, view: SqlView, statement: str = INSERT, batch: int = 50) -> Projection[SqlTransaction]:
    projection = Projection("numbers", journal, view, batch=batch)

    @projection.on(Counted)
    def counted(record: RecordedEvent[Counted], rows: SqlTransaction) -> None:
        rows.write(statement, n=record.data.n)

    return projection


async def persist(journal: Journal, *numbers: int) -> int:
    reply = await journal.event_stream("a", Counted).persist([Counted(n) for n in numbers])
    return reply.position


async def numbers(view: SqlView) -> list[int]:
    return [row.n for row in await view.fetch("SELECT n FROM number ORDER BY id")]
