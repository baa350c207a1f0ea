"""`outboxes_of`: the outboxes that feed a journal.

The journal only counts their batches. Their rows are in the application's database, so the caller must name that.
"""

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from datetime import datetime

import anyio

from calliope.domain.outbox.database import Database, connector
from calliope.domain.outbox.rows import checked_table
from calliope.domain.outbox.table import ParkedRow, Table
from calliope.journal import Journal
from calliope.retention.deleted import OUTBOX_PREFIX
from calliope.runtime.shown_url import without_passwords
from calliope.stores.notes import ids_with

READ_SECONDS_MAX = 5.0
"""How long a database may take to answer."""

PARKED_ROWS_MAX = 50
"""How many parked rows of one outbox are listed."""


@dataclass
class KnownOutbox:
    """An outbox.

    Attributes:
        outbox_id: its random id; empty if it has none yet, or its database cannot be read.
        batches: how many batches its relays have begun to move to this journal.
        last_batch: when the last one began.
        table: its table; empty if its database was not named.
        waiting: the number of its rows that are not parked; None: not known.
        parked_count: the number of its parked rows; None: not known.
        parked: the first of these.
        error: why its database cannot be read.
    """

    outbox_id: str = ""
    batches: int = 0
    last_batch: datetime | None = None
    table: str = ""
    waiting: int | None = None
    parked_count: int | None = None
    parked: list[ParkedRow] = field(default_factory=list)
    error: str = ""


async def outboxes_of(journal: Journal, places: Sequence[tuple[object, str]] = ()) -> list[KnownOutbox]:
    """Return the outboxes in some places, each a database and a table, and all others that have fed the journal."""
    found = [await _in_database(database, table) for database, table in places]
    async for note_id in ids_with(journal.store, OUTBOX_PREFIX):
        outbox_id = note_id.removeprefix(OUTBOX_PREFIX)
        if (outbox := next((each for each in found if each.outbox_id == outbox_id), None)) is None:
            found.append(outbox := KnownOutbox(outbox_id))
        if (note := await journal.snapshots.load_snapshot(note_id, int)) is not None:
            outbox.batches, outbox.last_batch = note.state, note.timestamp
    return found


async def _in_database(place: object, name: str) -> KnownOutbox:
    outbox = KnownOutbox(table=name)
    try:
        async with aclosing(Database(connector(place))) as database:
            with anyio.fail_after(READ_SECONDS_MAX):
                table = Table(database, checked_table(name))
                if (state := await table.state_if_any()) is not None:
                    outbox.outbox_id = state.outbox_id
                counts = await database.execute(f"SELECT count(*) - count(error), count(error) FROM {name}")
                outbox.waiting, outbox.parked_count = counts[0]
                outbox.parked = (await table.parked())[:PARKED_ROWS_MAX]
    except Exception as error:  # each driver has errors of its own
        outbox.error = without_passwords(str(error) or type(error).__name__)
    return outbox
