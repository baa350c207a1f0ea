"""A view of replicated aggregates in SQLite is put in the agreed order once, and then not changed again."""

from dataclasses import dataclass
from pathlib import Path

import pytest

from calliope import RecordedEvent
from calliope.domain import Projection
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView
from tests.unit.calliope.replicas import exchange, opened_journals

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS seat (number INTEGER PRIMARY KEY, guest TEXT NOT NULL)"


@dataclass(frozen=True)
class Reserved:
    seat: int
    guest: str


async def test_views_are_equal_at_every_site_and_rebuilt_once(tmp_path: Path) -> None:
    shown, handled = [], []

    def reserved(record: RecordedEvent[Reserved], rows: SqlTransaction) -> None:
        handled.append(record.id)
        rows.write("INSERT OR REPLACE INTO seat VALUES (:seat, :guest)", seat=record.data.seat, guest=record.data.guest)

    async with opened_journals("memory", tmp_path, "bl") as journals:
        for journal, guest in zip(journals, ("Ada", "Grace"), strict=True):
            stream = journal.replicated_event_stream("hall-1", Reserved, replica_id=guest, follows="observed")
            await stream.persist(Reserved(7, guest))
        await exchange(*journals)
        for number, journal in enumerate(journals):
            async with SqlView(tmp_path / f"{number}.view", TABLE) as view:
                for _ in range(2):
                    projection = Projection("seats", journal, view)
                    projection.on(Reserved)(reserved)
                    await projection.catch_up()
                shown.append(await view.fetch("SELECT guest FROM seat"))

    assert shown[0] == shown[1]
    assert len(handled) == 2 * (2 + 2)  # at each site as they came, and once more in the agreed order
