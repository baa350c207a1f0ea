"""`wait_until_held` reads the end of the log, within a bound."""

import anyio
import pytest

from replication import QuorumTimeoutError
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@in_virtual_time
async def test_a_wait_ends_if_the_journal_does_not_answer(cluster, monkeypatch):
    _, b = await cluster.form("ab")
    await b.wait_until_held("all", timeout=0)
    with monkeypatch.context() as patch:
        patch.setattr(b.journal.store, "read_log", lambda **_: anyio.sleep(100))
        with pytest.raises(QuorumTimeoutError, match="cannot read its journal"):
            await b.wait_until_held("all")
