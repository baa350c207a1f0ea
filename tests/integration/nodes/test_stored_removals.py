"""`Node.remove` returns only when the removal is stored, and a stored removal stops other processes."""

import os
from pathlib import Path

import pytest

from calliope import Journal, StorageError
from crdts import GCounter
from replication import Node
from tests.integration.nodes.replicas_on_servers import (
    check_that_a_leaving_log_is_forgotten,
    check_that_a_removed_replica_refuses_other_processes,
    check_that_waits_cover_other_processes,
)

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def journal(tmp_path: Path) -> Path:
    """That of "berlin", which has the member "oslo"."""
    async with (
        Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Node.open("memory://", replica_id="oslo", peers=[berlin.address]) as oslo,
    ):
        await oslo.replicator.update("visits", GCounter, GCounter.increment, replicas=2, timeout=60)
    return tmp_path / "berlin.db"


async def test_a_removal_is_stored_when_the_call_returns(journal):
    async with Node.open(journal, replica_id="berlin", offline=True) as berlin:
        await berlin.remove("oslo")
        assert b"oslo" in (await berlin.journal.store.remembered()).get("fences", b"")
    async with Node.open(journal, replica_id="berlin", offline=True) as berlin:
        assert (await berlin.members())[1].state == "removed"


@pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open")
async def test_a_removal_that_cannot_be_stored_is_not_confirmed(journal):
    async with Node.open(journal, replica_id="berlin", offline=True) as berlin:
        journal.unlink()
        for _ in range(2):
            with pytest.raises(StorageError, match=r"removal of 'oslo' is not stored.*was deleted"):
                await berlin.remove("oslo")


async def test_a_removed_replica_refuses_other_processes(tmp_path):
    await check_that_a_removed_replica_refuses_other_processes(str(tmp_path / "oslo.db"))


async def test_the_journal_of_a_removed_replica_still_forgets_a_person(tmp_path):
    path, keys = tmp_path / "oslo.db", tmp_path / "keys.db"
    async with (
        Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Node.open(path, replica_id="oslo", peers=[berlin.address], keys=keys) as oslo,
    ):
        await oslo.leave(60)
    async with Journal.open(path, keys=keys) as journal:
        before = journal.store.vector
        await journal.forget("ana")
        assert journal.store.vector != before


async def test_a_leaving_log_is_forgotten(tmp_path, monkeypatch):
    await check_that_a_leaving_log_is_forgotten(str(tmp_path / "oslo.db"), monkeypatch)


async def test_waits_cover_other_processes(tmp_path):
    await check_that_waits_cover_other_processes(str(tmp_path / "oslo.db"))
