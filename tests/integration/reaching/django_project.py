"""A Django project with one driver. Arguments: the driver, the server's folder, and the database."""

import asyncio
import sys
import unittest

if sys.argv[1] == "psycopg2":
    sys.modules["psycopg"] = None  # Django would prefer it

import django
import pytest
from django.conf import settings
from django.db import InternalError, connection, transaction
from django.db.backends.signals import connection_created
from django.test import TestCase
from sqlalchemy import Column, MetaData, Table, select
from sqlalchemy.dialects.postgresql import JSONB

from calliope import Journal
from calliope.domain import Outbox, OutboxError, Projection, in_thread
from calliope.domain.reacting.outages import is_outage
from calliope.domain.sql_view import SqlView
from tests.helpers.outboxes import Placed

OUTBOX = Outbox(Placed)

driver, host, name = sys.argv[1:]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": name, "USER": "today", "HOST": host}
settings.configure(DATABASES={"default": {**database, "OPTIONS": {"assume_role": "owner"}, "CONN_MAX_AGE": 600}})
connection_created.connect(
    lambda connection, **_: connection.cursor().execute("SET search_path TO %s", ["orders"]), weak=False
)
django.setup()
with transaction.atomic():
    connection.cursor().execute("CREATE SCHEMA orders")
    OUTBOX.create_table(connection)
    OUTBOX.add(connection, "örders", Placed(7))

sold = Table("sold", MetaData(), Column("details", JSONB))


@in_thread
def execute(statement: str) -> None:
    connection.cursor().execute(statement)


async def main() -> None:
    async with Journal.open("memory://") as journal, SqlView(connection, sold) as view:
        await OUTBOX.relay(journal, connection).catch_up()
        projection = Projection("sold", journal, view)

        @projection.on(Placed)
        async def insert(record, rows) -> None:
            await rows.execute(sold.insert().values(details={"number": record.data.number}))

        await projection.catch_up()
        assert await view.fetch(select(sold)) == [({"number": 7},)]

    await execute("SET default_transaction_read_only = on")
    with pytest.raises(InternalError) as refused:
        await execute("DELETE FROM orders.sold")
    assert is_outage(refused.value)
    await execute("DELETE FROM orders.sold")  # on a new connection


async def leave_no_connection() -> None:
    @in_thread
    def use_new_connection() -> object:
        connection.close()  # a connection keeps the age limit with which it was opened
        connection.cursor().execute("SELECT 1")
        return connection.connection

    assert (await use_new_connection()).closed  # although its thread lives on


async def relay() -> None:
    async with Journal.open("memory://") as journal:
        await OUTBOX.relay(journal, connection).catch_up()


class Orders(TestCase):
    def test_1_a_relay_refuses_to_catch_up_with_the_rows_of_this_test(self) -> None:
        OUTBOX.add(connection, "order", Placed(8))
        with self.assertRaisesRegex(OutboxError, "use TransactionTestCase"):  # noqa: PT027 - Django runs this test
            asyncio.run(relay())

    def test_2_but_not_with_those_of_an_earlier_test(self) -> None:
        with self.assertNoLogs("calliope", "WARNING"):
            asyncio.run(relay())


asyncio.run(main())
connection.settings_dict["CONN_MAX_AGE"] = 0  # as the manual advises for tests
asyncio.run(leave_no_connection())
assert unittest.main(argv=["test"], exit=False).result.wasSuccessful()
if driver == "psycopg2":
    for options in ({"url": "postgresql:///shop"}, {"url": "memory://", "keys": "postgresql:///shop"}):
        with pytest.raises(ImportError, match=r"psycopg is not installed.*Django changes to psycopg 3"):
            asyncio.run(Journal.open(options.pop("url"), **options).__aenter__())
assert connection.Database.__name__ == driver
