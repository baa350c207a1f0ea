"""Write an outbox as SQL: `python -m tests.data.stored.write_outbox outbox-1.sql`. Run it only for a new format."""

import sqlite3
import sys
from contextlib import closing
from pathlib import Path

from calliope.domain import Outbox
from tests.helpers.outboxes import Placed

if __name__ == "__main__":
    outbox = Outbox(Placed)
    with closing(sqlite3.connect(":memory:")) as connection:
        outbox.create_table(connection)
        outbox.add(connection, "order-1", [Placed(1), Placed(2)], tags="shop", metadata={"till": 3}, event_id="first")
        outbox.add(connection, "order-1", Placed(3), event_id="second")
        Path(__file__).with_name(sys.argv[1]).write_text("\n".join([*connection.iterdump(), ""]))
