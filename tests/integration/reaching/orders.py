"""A view of sold products, and the orders that fill it."""

from calliope.domain import Projection
from tests.helpers.outboxes import Placed
from tests.integration.reaching.places import PATIENCE_SECONDS

SOLD = "CREATE TABLE IF NOT EXISTS sold (n INTEGER PRIMARY KEY, note TEXT)"
INSERT = "INSERT INTO sold VALUES (:n, '100%') -- a comment"
UPDATE = "UPDATE sold SET note = note || :more WHERE n = :n;"


def insert(record, rows):
    rows.write(INSERT, n=record.data.number)


def sell(record, rows):
    insert(record, rows)
    rows.write(UPDATE, n=record.data.number, more=" '%s", unused=object())


def sales(journal, view, handler=sell):
    projection = Projection("sold", journal, view, attempts=1)
    projection.on(Placed)(handler)
    return projection


async def order(journal, numbers, *projections):
    await journal.event_stream("orders", Placed).persist([Placed(each) for each in numbers])
    for projection in projections:
        await projection.wait_for(await journal.head(), timeout=PATIENCE_SECONDS)
