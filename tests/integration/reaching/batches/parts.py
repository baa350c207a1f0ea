"""The tables and helpers of these tests."""

import pytest
from sqlalchemy import JSON
from sqlalchemy.ext.asyncio import AsyncAttrs
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

LOG = "CREATE TABLE IF NOT EXISTS sold (n INTEGER, note TEXT)"
ONCE = "CREATE TABLE IF NOT EXISTS once (n INTEGER PRIMARY KEY)"
CONFLICT = "INSERT OR ROLLBACK INTO once VALUES (1), (1)"
SQLITE = ["path", "engine", "autocommit"]

in_sqlite = pytest.mark.parametrize("view", SQLITE, indirect=True)


class Base(AsyncAttrs, DeclarativeBase):
    pass


class Sale(Base):
    __tablename__ = "sale"
    n: Mapped[int] = mapped_column(primary_key=True)
    notes: Mapped[list | None] = mapped_column(JSON)


async def numbers(view):
    return [row.n for row in await view.fetch("SELECT n FROM sold ORDER BY n")]


async def driver_of(rows):
    return (await (await rows.connection()).get_raw_connection()).driver_connection
