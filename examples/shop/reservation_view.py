"""The view of Sales: reservations with their lines. SQL adds up the totals, in cents."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from sqlalchemy import Row

from calliope import Journal, RecordedEvent
from calliope.domain import Projection, SqlTransaction, SqlView
from examples.shop.money import amount_of, cents_of
from examples.shop.reservation import (
    ProductReserved,
    ReservationCancelled,
    ReservationClosed,
    ReservationConfirmed,
    ReservationCreated,
)

TABLES = (
    """CREATE TABLE IF NOT EXISTS reservation (
        id TEXT PRIMARY KEY, customer TEXT NOT NULL, status TEXT NOT NULL, created INTEGER NOT NULL
    )""",
    """CREATE TABLE IF NOT EXISTS reservation_line (
        reservation TEXT NOT NULL, number INTEGER NOT NULL,
        product TEXT NOT NULL, price INTEGER NOT NULL, quantity INTEGER NOT NULL,
        PRIMARY KEY (reservation, number)
    )""",
    "CREATE INDEX IF NOT EXISTS reservation_created ON reservation (created)",
)


@dataclass(frozen=True)
class ReservationLine:
    product: str
    price: Decimal
    quantity: int


@dataclass(frozen=True)
class ReservationSummary:
    id: str
    customer: str
    status: str
    total: Decimal


@dataclass(frozen=True)
class ReservationDetails:
    id: str
    customer: str
    status: str
    total: Decimal
    lines: list[ReservationLine]


def reservation_projection(journal: Journal, view: SqlView) -> Projection[SqlTransaction]:
    """Return the projection that updates the tables."""
    projection = Projection("reservations", journal, view)

    @projection.on(ReservationCreated)
    def created(record: RecordedEvent[ReservationCreated], rows: SqlTransaction) -> None:
        customer = record.data.customer
        rows.write(t"INSERT INTO reservation VALUES ({record.stream_id}, {customer}, 'open', {record.position})")

    @projection.on(ProductReserved)
    def reserved(record: RecordedEvent[ProductReserved], rows: SqlTransaction) -> None:
        line = record.data.line
        rows.write(t"""INSERT INTO reservation_line VALUES (
            {record.stream_id}, {record.sequence_number}, {line.product}, {cents_of(line.price)}, {line.quantity})""")

    @projection.on(ReservationConfirmed)
    def confirmed(record: RecordedEvent[ReservationConfirmed], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "confirmed")

    @projection.on(ReservationClosed)
    def closed(record: RecordedEvent[ReservationClosed], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "closed")

    @projection.on(ReservationCancelled)
    def cancelled(record: RecordedEvent[ReservationCancelled], rows: SqlTransaction) -> None:
        _set_status(rows, record.stream_id, "cancelled")

    return projection


def _set_status(rows: SqlTransaction, reservation: str, status: str) -> None:
    rows.write(t"UPDATE reservation SET status = {status} WHERE id = {reservation}")


_SUMMARY = t"""SELECT id, customer, status, COALESCE(SUM(price * quantity), 0) AS total
    FROM reservation LEFT JOIN reservation_line ON reservation = id"""


class Reservations:
    """Queries to the view."""

    def __init__(self, view: SqlView) -> None:
        self._view = view

    async def newest(self) -> list[ReservationSummary]:
        rows = await self._view.fetch(t"{_SUMMARY} GROUP BY id ORDER BY created DESC LIMIT 100")
        return [ReservationSummary(*_summary(row)) for row in rows]

    async def one(self, id: str) -> ReservationDetails | None:  # noqa: A002 - the path names it so
        rows = await self._view.fetch(t"{_SUMMARY} WHERE id = {id} GROUP BY id")
        if not rows:
            return None
        lines = await self._view.fetch(
            t"SELECT product, price, quantity FROM reservation_line WHERE reservation = {id} ORDER BY number"
        )
        return ReservationDetails(
            *_summary(rows[0]),
            [ReservationLine(line.product, amount_of(line.price), line.quantity) for line in lines],
        )


def _summary(row: Row[Any]) -> tuple[str, str, str, Decimal]:
    return row.id, row.customer, row.status, amount_of(row.total)
