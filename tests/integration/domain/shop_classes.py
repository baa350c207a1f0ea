"""The mapped classes of a view of orders."""

import enum

from sqlalchemy import JSON, Column, ForeignKey, Table
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship


class Status(enum.Enum):
    PLACED = 1
    PAID = 2


class Base(DeclarativeBase):
    pass


LABELLED = Table(
    "labelled",
    Base.metadata,
    Column("order_id", ForeignKey("orders.id"), primary_key=True),
    Column("label_id", ForeignKey("label.id"), primary_key=True),
)


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[str] = mapped_column(primary_key=True)
    status: Mapped[Status] = mapped_column(default=Status.PLACED)
    total: Mapped[int] = mapped_column(default=0)
    notes: Mapped[list[str]] = mapped_column(JSON, default=list)
    lines: Mapped[list[Line]] = relationship(back_populates="order", cascade="all, delete-orphan", order_by="Line.id")
    shown: Mapped[list[Line]] = relationship(viewonly=True)
    labels: Mapped[list[Label]] = relationship(secondary=LABELLED)


class Line(Base):
    __tablename__ = "line"
    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[str] = mapped_column(ForeignKey("orders.id"), index=True)
    sku: Mapped[str]
    order: Mapped[Order] = relationship(back_populates="lines")


class Label(Base):
    __tablename__ = "label"
    id: Mapped[str] = mapped_column(primary_key=True)


class Account(Base):
    """A table of the application, which is no part of the view."""

    __tablename__ = "account"
    id: Mapped[str] = mapped_column(primary_key=True)


CLASSES = (Line, Label, Order)
