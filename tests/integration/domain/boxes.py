"""A view of nested boxes, with triggers and listeners that change them."""

import pytest
from sqlalchemy import JSON, Computed, ForeignKey, event
from sqlalchemy.ext.asyncio import AsyncAttrs
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship

RAISE = "UPDATE box SET n = n + 10"
TRIGGER = f"CREATE TRIGGER IF NOT EXISTS counted AFTER INSERT ON log BEGIN {RAISE}; END"
LOG = "CREATE TABLE IF NOT EXISTS log (n INTEGER)"


class Base(AsyncAttrs, DeclarativeBase):
    pass


class Box(Base):
    __tablename__ = "box"
    id: Mapped[int] = mapped_column(primary_key=True)
    outer_id = mapped_column(ForeignKey("box.id", ondelete="SET NULL"))
    n: Mapped[int] = mapped_column(default=0)
    twice: Mapped[int] = mapped_column(Computed("2 * n", persisted=True))
    tags = mapped_column(JSON, default=list)
    notes = mapped_column(JSON, default=list, deferred=True)
    boxes: Mapped[list[Box]] = relationship()
    stamps: Mapped[list[Stamp]] = relationship(lazy="joined")


class Stamp(Base):
    __tablename__ = "stamp"
    id: Mapped[int] = mapped_column(primary_key=True)
    box_id = mapped_column(ForeignKey("box.id"))


@pytest.fixture
async def view(club):
    async with club.view(Box, Stamp, LOG) as view:
        yield view


def pack(rows):
    rows.add(Box(id=1, boxes=[Box(id=2, boxes=[Box(id=3, stamps=[Stamp(), Stamp()])])]))


def listen(request, *listener):
    event.listen(*listener)
    request.addfinalizer(lambda: event.remove(*listener))
