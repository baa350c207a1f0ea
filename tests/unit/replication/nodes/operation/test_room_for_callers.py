"""Cleanup writes faster than checkpoints store. It slows down before callers must wait for one, and still ends."""

import asyncio

import anyio
import pytest

from crdts import GCounter, LWWMap
from replication import Settings
from replication.keys import expiring, machinery
from replication.keys.key_space import KeySpace
from replication.keys.writes import tidying
from tests.unit.replication.keys.expiring import START
from tests.unit.replication.nodes.operation.clusters import in_virtual_time, stored_keys

KEYS = [f"requests/{number}" for number in range(400)]


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(machinery, "KeySpace", lambda *parts, **named: KeySpace(*parts[:-1], 50_000, **named))
    monkeypatch.setattr(expiring, "AT_ONCE_MAX", 8)
    monkeypatch.setattr(tidying, "BATCH_BYTES", 1_000)


async def waits_during_cleanup(node) -> int:
    """Return how often the log waits for a checkpoint, as every caller then does, while states are stored slowly."""
    keys, store, waits = node.replicator._keys, node.journal.store, []
    await node.replicator.checkpoint()
    make_room, save_states = keys._make_room, store.save_states

    async def counting() -> None:
        waits.append(keys._is_full)
        await make_room()

    async def slowly(*states, **options) -> None:
        await anyio.sleep(0.5)
        await save_states(*states, **options)

    keys._make_room, store.save_states = counting, slowly
    await anyio.sleep(200)
    return sum(waits)


async def count_all(node, **options) -> None:
    """Write all keys. From now on, the node's wall clock follows the virtual time."""
    node.replicator._machinery.clocks._wall_clock = lambda: int((START + anyio.current_time()) * 1_000_000)
    await asyncio.gather(*[node.replicator.update(key, GCounter, GCounter.increment, **options) for key in KEYS])


async def without_its_other_member(cluster):
    """Return a node whose cleanup waits until `b` is removed."""
    a = await cluster.start("a")
    await (await cluster.start("b", "a")).sync()
    await cluster.stop("b")
    return a


@pytest.mark.slow
@in_virtual_time
async def test_callers_do_not_wait_while_the_only_member_deletes_expired_keys(cluster):
    a = await cluster.start("a")
    await count_all(a, expires_after=30)
    assert await waits_during_cleanup(a) == 0
    assert await stored_keys(a, "requests/") == []


@pytest.mark.slow
@in_virtual_time
async def test_callers_do_not_wait_while_expired_keys_that_have_waited_are_deleted(cluster):
    a = await without_its_other_member(cluster)
    await count_all(a, expires_after=30)
    await anyio.sleep(60)
    await a.remove("b")
    assert await waits_during_cleanup(a) == 0
    assert await stored_keys(a, "requests/") == []


@pytest.mark.slow
@in_virtual_time
async def test_callers_do_not_wait_while_deleted_keys_are_forgotten(cluster):
    a = await without_its_other_member(cluster)
    await count_all(a)
    await asyncio.gather(*map(a.replicator.delete, KEYS))
    await a.remove("b")
    assert await waits_during_cleanup(a) == 0
    assert await stored_keys(a, "requests/") == []


@pytest.mark.slow
@in_virtual_time
async def test_callers_do_not_wait_while_keys_are_tidied(cluster):
    cluster.settings = Settings(garbage_bytes=0)
    a, names = await without_its_other_member(cluster), [f"{number:0200}" for number in range(30)]
    for key in KEYS[:40]:
        await a.replicator.update(key, LWWMap, lambda roles: [roles.assign(name, 1) for name in names])
        await a.replicator.update(key, LWWMap, lambda roles: [roles.remove(name) for name in names])
    await a.remove("b")
    assert await waits_during_cleanup(a) == 0
    assert [key for key in KEYS[:40] if not (await a.replicator._keys.look(key)).is_tidy] == []


@pytest.mark.slow
@in_virtual_time
async def test_other_tasks_run_while_the_expired_keys_that_wait_are_checked(cluster):
    a = await without_its_other_member(cluster)
    await count_all(a, expires_after=30)
    await anyio.sleep(60)
    evidence, stretches = a.replicator._machinery._expiring._writes.evidence, [0]

    def counting(*arguments):
        if not stretches[-1]:
            asyncio.get_running_loop().call_soon(stretches.append, 0)
        stretches[-1] += 1
        return evidence(*arguments)

    a.replicator._machinery._expiring._writes.evidence = counting
    await anyio.sleep(expiring.RETRY_SECONDS)
    assert max(stretches) <= expiring.AT_ONCE_MAX < sum(stretches)
