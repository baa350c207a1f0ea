"""The updates of one batch wait together for their commit and their quorum, and each keeps its own outcome."""

import anyio
import pytest

from calliope.errors import StorageFullError
from crdts import GCounter
from replication import QuorumTimeoutError
from replication.engine.agreement import CoreAgreement
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


async def count(node, key="hits", **options):
    return await node.replicator.update(key, GCounter, GCounter.increment, **options)


def slow_down_commits(node, monkeypatch, seconds):
    async def append_slowly(changes):
        await anyio.sleep(seconds)
        return await append(changes)

    append = node.journal.store.append_operations
    monkeypatch.setattr(node.journal.store, "append_operations", append_slowly)


@pytest.mark.parametrize("has_ids", [False, True])
@in_virtual_time
async def test_a_crowd_asks_once_for_its_quorum(cluster, monkeypatch, has_ids):
    async def call(number):
        await count(a, replicas=2, request_id=f"request-{number}" if has_ids else None)

    a, b = await cluster.form("ab")
    asked, acknowledged = [], CoreAgreement.acknowledged
    monkeypatch.setattr(CoreAgreement, "acknowledged", lambda *all: asked.append(all) or acknowledged(*all))
    async with anyio.create_task_group() as tasks:
        for number in range(20):
            tasks.start_soon(call, number)
    assert len(asked) == 1
    assert (await b.replicator.get("hits", GCounter)).value == 20


@pytest.mark.parametrize("first_leaves_after", [1, 10, 100], ids=["in the commit", "in the quorum", "never"])
@in_virtual_time
async def test_each_update_keeps_its_deadline_and_gets_its_own_error(cluster, monkeypatch, first_leaves_after):
    async def call(patience, timeout):
        with anyio.move_on_after(patience):
            try:
                await count(a, replicas=2, timeout=timeout)
            except QuorumTimeoutError as error:
                errors[error] = anyio.current_time() - began

    a = await cluster.start("a")
    slow_down_commits(a, monkeypatch, 2)
    errors, began = {}, anyio.current_time()
    async with anyio.create_task_group() as tasks:
        for patience, timeout in [(first_leaves_after, 30), (100, 30), (100, 30), (100, 5)]:
            tasks.start_soon(call, patience, timeout)
    assert list(errors.values()) == pytest.approx([7] + [32] * (3 if first_leaves_after == 100 else 2), abs=0.1)
    assert (await a.replicator.get("hits", GCounter)).value == 4


@in_virtual_time
async def test_a_failed_commit_reaches_every_update_and_frees_the_gate(cluster, monkeypatch):
    async def refuse(_):
        raise StorageFullError("the disk is full")

    async def call():
        with pytest.raises(StorageFullError):
            await count(a, replicas=2)

    a, _ = await cluster.form("ab")
    with monkeypatch.context() as patch:
        patch.setattr(a.journal.store, "append_operations", refuse)
        async with anyio.create_task_group() as tasks:
            for _ in range(3):
                tasks.start_soon(call)
    with anyio.fail_after(60):
        await a.replicator._write_path._gate.drained()


@in_virtual_time
async def test_the_gate_waits_for_the_commit_of_a_batch_but_not_for_its_quorum(cluster, monkeypatch):
    a = await cluster.start("a")
    slow_down_commits(a, monkeypatch, 2)
    began = anyio.current_time()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(lambda: count(a, replicas=2, timeout=30))
        await anyio.sleep(1)
        await a.replicator._write_path._gate.drained()
        assert anyio.current_time() - began == pytest.approx(2, abs=0.1)
        tasks.cancel_scope.cancel()


@in_virtual_time
async def test_updates_begin_again_if_their_batch_was_for_an_earlier_log(cluster):
    async def call():
        tokens.append(await count(a, replicas="all"))

    a, tokens = await cluster.start("a"), []
    await count(a)
    async with anyio.create_task_group() as tasks, a.replicator._write_path._updating._committing.writing:
        for _ in range(3):
            tasks.start_soon(call)
        await anyio.sleep(1)
        await a.journal.store.use_log("a~next")
    assert [token.log_id for token in tokens] == ["a~next"] * 3
    assert (await a.replicator.get("hits", GCounter)).value == 4
