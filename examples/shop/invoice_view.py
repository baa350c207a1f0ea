"""The view of Invoicing: invoices with their deadlines, payments and refunds."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from sqlalchemy import Row

from calliope import Journal, RecordedEvent
from calliope.domain import Projection, SqlTransaction, SqlView
from examples.shop.invoice import (
    InvoiceCancelled,
    InvoiceCreated,
    InvoicePaid,
    LatePaymentReceived,
    PaymentRefunded,
)
from examples.shop.money import amount_of, cents_of

TABLES = (
    """CREATE TABLE IF NOT EXISTS invoice (
        id TEXT PRIMARY KEY, customer TEXT NOT NULL, status TEXT NOT NULL, pay_until TEXT NOT NULL,
        amount INTEGER NOT NULL, received INTEGER NOT NULL, refunded INTEGER NOT NULL, created INTEGER NOT NULL
    )""",
    "CREATE INDEX IF NOT EXISTS invoice_created ON invoice (created)",
)


@dataclass(frozen=True)
class InvoiceDetails:
    id: str
    customer: str
    status: str
    pay_until: str
    amount: Decimal
    received: Decimal
    refunded: Decimal


def invoice_projection(journal: Journal, view: SqlView) -> Projection[SqlTransaction]:
    """Return the projection that updates the table."""
    projection = Projection("invoices", journal, view)

    @projection.on(InvoiceCreated)
    def created(record: RecordedEvent[InvoiceCreated], rows: SqlTransaction) -> None:
        invoice, pay_until = record.data, (record.timestamp + record.data.pay_within).isoformat()
        rows.write(t"""INSERT INTO invoice VALUES (
            {record.stream_id}, {invoice.customer}, 'open', {pay_until}, {cents_of(invoice.amount)}, 0, 0,
            {record.position})""")

    @projection.on(InvoicePaid)
    def paid(record: RecordedEvent[InvoicePaid], rows: SqlTransaction) -> None:
        _change(rows, record.stream_id, status="paid", received=cents_of(record.data.amount))

    @projection.on(InvoiceCancelled)
    def cancelled(record: RecordedEvent[InvoiceCancelled], rows: SqlTransaction) -> None:
        _change(rows, record.stream_id, status="cancelled")

    @projection.on(LatePaymentReceived)
    def received_late(record: RecordedEvent[LatePaymentReceived], rows: SqlTransaction) -> None:
        _change(rows, record.stream_id, received=cents_of(record.data.amount))

    @projection.on(PaymentRefunded)
    def refunded(record: RecordedEvent[PaymentRefunded], rows: SqlTransaction) -> None:
        _change(rows, record.stream_id, refunded=cents_of(record.data.amount))

    return projection


def _change(
    rows: SqlTransaction, invoice: str, *, status: str | None = None, received: int = 0, refunded: int = 0
) -> None:
    """All changes use one statement, because consecutive writes with the same statement are sent together."""
    rows.write(t"""UPDATE invoice
        SET status = COALESCE({status}, status), received = received + {received}, refunded = refunded + {refunded}
        WHERE id = {invoice}""")


class Invoices:
    """Queries to the view."""

    def __init__(self, view: SqlView) -> None:
        self._view = view

    async def newest(self) -> list[InvoiceDetails]:
        rows = await self._view.fetch("SELECT * FROM invoice ORDER BY created DESC LIMIT 100")
        return list(map(_details, rows))

    async def one(self, id: str) -> InvoiceDetails | None:  # noqa: A002 - the path names it so
        rows = await self._view.fetch(t"SELECT * FROM invoice WHERE id = {id}")
        return _details(rows[0]) if rows else None


def _details(row: Row[Any]) -> InvoiceDetails:
    amounts = map(amount_of, (row.amount, row.received, row.refunded))
    return InvoiceDetails(row.id, row.customer, row.status, row.pay_until, *amounts)
