"""A journal is copied to PostgreSQL and back."""

from pathlib import Path

import psycopg
import pytest
from click.testing import CliRunner

from calliope import (
    Journal,
    UntypedEvent,
)
from calliope.copying import copy_journal
from calliope.stores.postgres.client import address as postgres_address
from replication.commands.application import application

pytestmark = pytest.mark.anyio


async def test_a_journal_moves_from_a_file_to_the_server_and_back(url: str, tmp_path: Path) -> None:
    async with (
        Journal.open(tmp_path / "a.db", durability="relaxed") as first,
        Journal.open(url) as server,
        Journal.open(tmp_path / "b.db", durability="relaxed") as last,
    ):
        for n in range(30):
            stream = first.event_stream(f"s-{n % 4}", UntypedEvent)
            many = [UntypedEvent("Happened", {"n": n, "m": m}) for m in range(n % 5 + 1)]
            await stream.persist(many, event_id=f"id-{n}" if n % 3 else None, tags={f"t-{n % 2}"}, metadata={"n": n})
        await first.snapshots.save_snapshot("s-1", {"sum": 1}, sequence_number=4)
        there, back = await copy_journal(first, server), await copy_journal(server, last)
        assert there.checksum == back.checksum
        assert (there.same_positions, back.same_positions, back.snapshots) == (True, True, 1)
        assert (await copy_journal(first, server)).added == 0
        records = [[*await journal.records(event_type=UntypedEvent).run_collect()] for journal in (first, server, last)]
        for name in ("id", "timestamp", "tags", "metadata", "data", "position", "stream_id", "sequence_number", "type"):
            one, other, third = [[getattr(record, name) for record in each] for each in records]
            assert one == other == third
        again = await last.event_stream("s-1", UntypedEvent).persist(UntypedEvent("Happened", 0), event_id="id-13")
        assert [record.data.data for record in again.records] == [{"n": 13, "m": m} for m in range(4)]


def test_copying_a_missing_journal_does_not_create_it(url: str, tmp_path: Path) -> None:
    target = tmp_path / "b.db"
    for _ in range(2):
        refused = CliRunner().invoke(application, ["copy", url.replace("postgres:@", "postgres:secret@"), str(target)])
        assert refused.exit_code == 2
        assert "there is no journal postgresql://postgres@" in refused.stderr
    with psycopg.connect(postgres_address.PostgresAddress.parse(url).conninfo) as connection:
        schema = postgres_address.PostgresAddress.parse(url).schema
        assert connection.execute("SELECT FROM pg_namespace WHERE nspname = %s", (schema,)).fetchone() is None
    assert not target.exists()
