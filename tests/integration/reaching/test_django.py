"""Views and relays connect as a Django project does."""

import subprocess
import sys

import pytest

from tests.architecture.imports import ROOT
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import Place

pytestmark = pytest.mark.slow

IN_MEMORY = """
import asyncio
import django, pytest
from django.conf import settings
from django.db import connection, transaction
from django.test.utils import setup_databases
from calliope import Journal, StorageError
from calliope.domain.outbox import database
from tests.helpers.outboxes import Outbox, Placed, numbers

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "/absent/shop.db"}})
django.setup()
setup_databases(verbosity=0, interactive=False)
outbox = Outbox(Placed)
outbox.create_table(connection)

async def relayed():
    async with Journal.open("memory://") as journal:
        await outbox.relay(journal, connection).catch_up()
        return await numbers(journal, "order")

database.BUSY_SECONDS = 0
with transaction.atomic():
    outbox.add(connection, "order", Placed(1))
    with pytest.raises(StorageError, match="use TransactionTestCase"):
        asyncio.run(relayed())
connection.cursor().execute("UPDATE calliope_outbox_state SET journal_id = NULL")
assert asyncio.run(relayed()) == [1]
"""


@pytest.mark.parametrize("driver", [each for each in DRIVERS if each != "asyncpg"])
def test_they_take_its_driver_its_role_and_its_receivers(pair, driver):
    arguments = [driver, str(pair.primary.folder), Place(pair).name]
    command = [sys.executable, "-m", "tests.integration.reaching.django_project", *arguments]
    subprocess.run(command, cwd=ROOT, check=True, timeout=120)


def test_a_relay_works_with_the_test_database_in_memory():
    subprocess.run([sys.executable, "-c", IN_MEMORY], cwd=ROOT, check=True, timeout=120)
