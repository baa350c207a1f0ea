"""A small view, and the SQL with which tests replace its tables."""

import pytest

from calliope.domain import Projection, SqlView
from tests.integration.backups.shop import Bought, buy
from tests.integration.reaching.parts import DRIVERS

ITEM = "CREATE TABLE IF NOT EXISTS item (name TEXT)"
OTHER = "CREATE TABLE IF NOT EXISTS other (name TEXT)"


on_postgres = pytest.mark.parametrize("view", DRIVERS, indirect=True)


class Shop:
    def __init__(self, journal, view):
        self.journal, self.view, self.definitions = journal, view, [ITEM, OTHER]
        self.statements = ["INSERT INTO item VALUES ('x')"]

    def opened(self):
        return SqlView(self.view.path or self.view._connections.writing(), *self.definitions)

    def items(self, view, **options):
        projection = Projection("items", self.journal, view, **options)

        @projection.on(Bought)
        def bought(record, rows):
            for statement in self.statements:
                rows.write(statement)

        return projection

    async def buy(self):
        await buy(self.journal, f"tea-{await self.journal.head()}")

    async def run(self, step=Projection.catch_up, **options):
        await self.buy()
        async with self.opened() as view:
            await step(self.items(view, **options))

    async def sql(self, *statements):
        async with self.view._connections.writing().connect() as connection:
            if not self.view.path:
                await connection.execution_options(isolation_level="AUTOCOMMIT")
            for statement in statements:
                if self.view.path:
                    await (await connection.get_raw_connection()).driver_connection.executescript(statement)
                else:
                    await connection.exec_driver_sql(statement)
