"""An outbox does not take correct uses of its SQLite file for a copy over an open one."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from calliope.domain import Outbox
from tests.helpers.outboxes import Placed
from tests.unit.domain.outbox.shops import add_with, shop_at


def test_a_large_first_transaction_and_its_rollback_are_no_copy(tmp_path, caplog):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        for _ in range(2):  # SQLite writes the header last, and a rollback empties the file again
            connection.executescript("PRAGMA cache_size=5; BEGIN; CREATE TABLE t AS SELECT zeroblob(200000)")
            Outbox(Placed).create_table(connection)
            Outbox(Placed).add(connection, "order", Placed(1))
            connection.rollback()
    assert not caplog.messages


@pytest.mark.parametrize("deletes", [False, True])
def test_a_template_that_replaces_a_closed_file_is_not_reported(tmp_path, caplog, deletes):
    template = shop_at(tmp_path / "template.db")
    for _ in range(2):
        with closing(sqlite3.connect(path := shutil.copy(template, tmp_path / "shop.db"))) as connection:
            add_with(connection)
        if deletes:
            path.unlink()
    assert not caplog.messages
