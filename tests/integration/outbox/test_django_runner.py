"""The tests of outboxes on the page on testing pass with Django's runner, also one after another."""

import os
import re
import subprocess
import sys

import pytest
from psycopg2.extensions import parse_dsn

from tests.helpers import postgres
from tests.integration.outbox.connections import ROOT

ORDERS = """
from dataclasses import dataclass
from django.db import connection, transaction
from calliope.domain import Outbox

@dataclass
class Placed:
    product: str

outbox = Outbox(Placed)

@transaction.atomic
def place_order(product):
    outbox.add(connection, "order", Placed(product))
"""

MIGRATION = """
from django.db import migrations
from shop.orders import outbox

class Migration(migrations.Migration):
    operations = [migrations.RunPython(lambda apps, editor: outbox.create_table(editor.connection))]
"""

FURTHER_TESTS = """
class Again(RelayedOrders):
    def test_a_row_is_left(self):
        place_order("coffee")
"""


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["sqlite3", "postgresql"])
def test_the_page_on_testing_works_with_djangos_runner(engine, request, tmp_path):
    database = {"ENGINE": f"django.db.backends.{engine}", "NAME": "shop.db"}
    if engine == "postgresql":
        options = parse_dsn(request.getfixturevalue("postgres_url"))
        database |= {"NAME": options.pop("dbname"), "OPTIONS": options, "TEST": {"NAME": postgres.new_schema()}}
    blocks = re.findall(r"^```py\n(.*?)^```", (ROOT / "docs/programs/testing.md").read_text(), re.DOTALL | re.MULTILINE)
    (tests,) = [each for each in blocks if "class RelayedOrders" in each]
    (tmp_path / "shop/migrations").mkdir(parents=True)
    for name, text in {
        "settings.py": f"DATABASES = {{'default': {database!r}}}\nINSTALLED_APPS = ['shop']\nSECRET_KEY = 'test'",
        "shop/__init__.py": "",
        "shop/orders.py": ORDERS,
        "shop/tests.py": tests + FURTHER_TESTS,
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001_initial.py": MIGRATION,
    }.items():
        (tmp_path / name).write_text(text)

    result = subprocess.run(
        [sys.executable, "-m", "django", "test", "--settings=settings"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert result.returncode == 0, result.stderr
    assert "Ran 4 tests" in result.stderr
