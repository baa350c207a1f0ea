"""An application with an outbox in a SQLite file."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

from calliope import Journal, event
from calliope.domain import Outbox, Relay
from calliope.personal import Personal


@event("outbox-placed")
@dataclass(frozen=True)
class Placed:
    number: int


@event("outbox-registered")
@dataclass(frozen=True)
class Registered:
    member: str
    email: Annotated[str | None, Personal("member")]


class Shop:
    def __init__(self, path: Path, **options: Any) -> None:
        self.path = path
        self.outbox = Outbox(Placed | Registered, **options)
        with closing(sqlite3.connect(path)) as connection, connection:
            self.outbox.create_table(connection)

    def add(self, stream_id: str, *events: Any, **options: Any) -> list[str]:
        """Add a row for each event or number, in one transaction."""
        with closing(sqlite3.connect(self.path)) as connection, connection:
            return [
                self.outbox.add(connection, stream_id, Placed(each) if isinstance(each, int) else each, **options)
                for each in events
            ]

    def execute(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self.path)) as connection, connection:
            return connection.execute(statement).fetchall()

    @property
    def rows(self) -> int:
        return self.execute("SELECT count(*) FROM calliope_outbox")[0][0]

    def relay(self, journal: Journal, **options: Any) -> Relay:
        return self.outbox.relay(journal, self.path, **options)


async def numbers(journal: Journal, stream_id: str) -> list[int]:
    return [each.number for each in await journal.event_stream(stream_id, Placed).query().run_collect()]


async def in_journal(journal: Journal, after: int = 0) -> list[int]:
    """Return the numbers of all streams, in the order of the journal."""
    records = await journal.records(types=Placed, event_type=Placed, after=after, skip_removed=True).run_collect()
    return [each.data.number for each in records]
