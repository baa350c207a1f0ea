"""A user's program with a view, which mypy and pyright must accept."""

from dataclasses import dataclass
from typing import assert_type

from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from calliope import Journal, RecordedEvent
from calliope.domain import Projection
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView


@dataclass
class Paid:
    amount: int


@dataclass
class Cancelled:
    reason: str


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[str] = mapped_column(primary_key=True)


def paid(record: RecordedEvent[Paid], rows: SqlTransaction) -> None:
    rows.add(Order(id=record.stream_id))


def anything(record: RecordedEvent[object], rows: SqlTransaction) -> None:
    rows.add(Order(id=record.stream_id))


def use(journal: Journal) -> None:
    orders = Projection("orders", journal, SqlView("orders.db", Order.__table__))

    @orders.on(Paid)
    @orders.on(Cancelled)
    async def stacked(record: RecordedEvent[Paid | Cancelled], rows: SqlTransaction) -> None:
        assert_type(await rows.get(Order, record.stream_id), Order | None)

    @orders.on(Paid | Cancelled)
    def united(record: RecordedEvent[Paid | Cancelled], rows: SqlTransaction) -> None:
        rows.add(Order(id=record.stream_id))

    orders.on(Paid)(paid)
    orders.on(Paid)(anything)
    orders.on(Paid)(lambda record, rows: rows.write("SELECT :amount", amount=record.data.amount))
