"""The view of Headquarters: orders and their status."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from sqlalchemy import Row

from calliope import Journal, RecordedEvent
from calliope.domain import Projection, SqlTransaction, SqlView
from examples.shop.money import amount_of, cents_of
from examples.shop.order import CancellationRequested, OrderCancelled, OrderCompleted, OrderPaid, OrderPlaced

TABLES = (
    """CREATE TABLE IF NOT EXISTS "order" (
        id TEXT PRIMARY KEY, customer TEXT NOT NULL, status TEXT NOT NULL, reason TEXT NOT NULL,
        total INTEGER NOT NULL, created INTEGER NOT NULL
    )""",
    'CREATE INDEX IF NOT EXISTS order_created ON "order" (created)',
)


@dataclass(frozen=True)
class OrderDetails:
    id: str
    customer: str
    status: str
    reason: str
    total: Decimal


def order_projection(journal: Journal, view: SqlView) -> Projection[SqlTransaction]:
    """Return the projection that updates the table."""
    projection = Projection("orders", journal, view)

    @projection.on(OrderPlaced)
    def placed(record: RecordedEvent[OrderPlaced], rows: SqlTransaction) -> None:
        order = record.data
        rows.write(t"""INSERT INTO "order" VALUES (
            {record.stream_id}, {order.customer}, 'placed', '', {cents_of(order.total)}, {record.position})""")

    @projection.on(CancellationRequested)
    def cancelling(record: RecordedEvent[CancellationRequested], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "being cancelled", record.data.reason)

    @projection.on(OrderPaid)
    def paid(record: RecordedEvent[OrderPaid], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "paid")

    @projection.on(OrderCancelled)
    def cancelled(record: RecordedEvent[OrderCancelled], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "cancelled", record.data.reason)

    @projection.on(OrderCompleted)
    def completed(record: RecordedEvent[OrderCompleted], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "completed")

    return projection


def _set_status(rows: SqlTransaction, order: str, status: str, reason: str = "") -> None:
    rows.write(t'UPDATE "order" SET status = {status}, reason = {reason} WHERE id = {order}')


class Orders:
    """Queries to the view."""

    def __init__(self, view: SqlView) -> None:
        self._view = view

    async def newest(self) -> list[OrderDetails]:
        return list(map(_details, await self._view.fetch('SELECT * FROM "order" ORDER BY created DESC LIMIT 100')))

    async def one(self, id: str) -> OrderDetails | None:  # noqa: A002 - the path names it so
        rows = await self._view.fetch(t'SELECT * FROM "order" WHERE id = {id}')
        return _details(rows[0]) if rows else None


def _details(row: Row[Any]) -> OrderDetails:
    return OrderDetails(row.id, row.customer, row.status, row.reason, amount_of(row.total))
