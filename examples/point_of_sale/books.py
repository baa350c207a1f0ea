"""The hub's books: one row for each sale, however late its event arrives."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from calliope import RecordedEvent
from calliope.domain import Projection, SqlView
from examples.point_of_sale.shop import Sold
from replication.spaces import Space

TABLE = "CREATE TABLE IF NOT EXISTS bookings (number INTEGER PRIMARY KEY, sale TEXT, till TEXT, cents INTEGER)"


@asynccontextmanager
async def keep_books(space: Space) -> AsyncIterator[SqlView]:
    async with SqlView(space.folder / "books.db", TABLE) as view:
        books = Projection("books", space.node.journal, view)

        @books.on(Sold)
        def book(event: RecordedEvent[Sold], rows: Any) -> None:
            sold, till = event.data, event.replica_id
            rows.write(t"INSERT INTO bookings (sale, till, cents) VALUES ({sold.sale_id}, {till}, {sold.cents})")

        async with books.running():
            yield view
