"""Django's connection to a SQLite file that was replaced adds no event."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.domain.outbox.shops import shop_at

DJANGO = """
import os, shutil, sys
import django, pytest
from django.conf import settings
from django.db import connection, transaction
from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed

path = sys.argv[1]
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": path}})
django.setup()
add = transaction.atomic(lambda: Outbox(Placed).add(connection, "order", Placed(1)))
shutil.copy(path, path + "~")
add()
for end in ("-wal", "-shm"):
    os.remove(path + end)
os.replace(path + "~", path)
with pytest.raises(OutboxError, match="was replaced"):
    add()
connection.close()
add()
"""


@pytest.mark.slow
@pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open")
def test_no_event_is_added_to_a_replaced_database_of_django(tmp_path):
    command = [sys.executable, "-c", DJANGO, shop_at(tmp_path / "shop.db")]
    subprocess.run(command, cwd=Path(__file__).parents[3], check=True, timeout=120)
