"""A view of the sales of several tenants, and an operator who runs SQL beside it."""

import sqlite3
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass

import pytest

from calliope.domain import Projection, SqlView
from tests.integration.domain.view_engines import DRIVERS

SALE = "CREATE TABLE IF NOT EXISTS sale (tenant TEXT, n INTEGER, note TEXT)"
WIDER = SALE.replace("note TEXT", "note TEXT, extra TEXT")
NARROWER = SALE.replace(", note TEXT", "")
INSERT = "INSERT INTO sale (tenant, n) VALUES (:tenant, :n)"

on_postgres = pytest.mark.parametrize("database", DRIVERS, indirect=True)
on_sqlite = pytest.mark.parametrize("database", ["sqlite"], indirect=True)


@dataclass
class Sold:
    n: int


def insert(record, rows):
    rows.write(INSERT, tenant=record.stream_id, n=record.data.n)


class Shop:
    def __init__(self, journal, database, engine):
        self.journal, self.database, self.engine = journal, database, engine

    async def sell(self, tenant, *numbers):
        return (await self.journal.event_stream(tenant, Sold).persist([Sold(n) for n in numbers])).position

    @asynccontextmanager
    async def projection(self, *definitions, version=1, handler=insert, **options):
        async with SqlView(self.database, *definitions or [SALE]) as view:
            projection = Projection("sales", self.journal, view, version=version, attempts=1, **options)
            projection.on(Sold)(handler)
            yield projection

    async def deploy(self, *definitions, **options):
        async with self.projection(*definitions, **options) as projection:
            await projection.catch_up()

    async def sql(self, *statements):
        """Run statements in one transaction, and return the rows of the last one."""
        if self.engine is None:
            with closing(sqlite3.connect(self.database)) as connection, connection:
                return [connection.execute(each).fetchall() for each in statements][-1]
        async with self.engine.begin() as connection:
            for each in statements:
                result = await connection.exec_driver_sql(each, execution_options={"no_parameters": True})
            return [tuple(row) for row in result] if result.returns_rows else []
