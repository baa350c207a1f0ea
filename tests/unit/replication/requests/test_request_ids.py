"""A change with a request id counts once: on its replica, after a restart, and on replicas that have received it."""

import tarfile
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope.errors import StorageError, StorageFullError
from calliope.testing.log_entries import whole_log
from crdts import GCounter, LWWMap, ORSet
from replication import (
    Node,
    QuorumTimeoutError,
    RequestId,
    RequestIdError,
    StaleValueError,
    TooManyRequestsError,
)
from replication.keys.names import REQUESTS
from replication.keys.writes import requests
from tests.unit.replication.keys.replicators import (
    Peers,
    exchange,
    names,
    new_store,
    running,
    send,
    two_replicas,
    value_of,
)

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def count(replica, request_id, key="visits", **options):
    return await replica.replicator.update(key, GCounter, GCounter.increment, request_id=request_id, **options)


async def visits(replica):
    return await value_of(replica, "visits", GCounter)


@pytest.mark.parametrize("cached_keys_max", [1, 100])
async def test_a_repetition_counts_once_and_other_ids_and_keys_count_too(cached_keys_max):
    async with running(cached_keys_max=cached_keys_max) as a:
        assert await count(a, "r1") == await count(a, "r1")
        await count(a, "r2")
        await count(a, "r1", key="other")
        assert (await visits(a), await value_of(a, "other", GCounter)) == (2, 1)
        assert await names(a) == ["other", "visits"]


async def test_simultaneous_attempts_count_once():
    async with running() as a:
        async with anyio.create_task_group() as tasks:
            for request_id in "abababab":
                tasks.start_soon(count, a, request_id)
        assert await visits(a) == 2


@pytest.mark.slow
async def test_each_receipt_follows_its_change_in_the_same_commit(monkeypatch):
    monkeypatch.setattr(requests, "REGISTERS_MAX", 1)
    async with running() as a:
        await count(a, "first")
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            for key in "xyz":
                tasks.start_soon(count, a, "r", key)
            await anyio.wait_all_tasks_blocked()
            a.store.gate.set()
        keys = [[change.stream_id for change in commit] for commit in a.store.commits]
        assert [len(commit) % 2 for commit in keys] == [0] * len(keys)
        assert [key for commit in keys for key in commit[1::2]] == [f"{REQUESTS}0"] * 4


@pytest.mark.slow
@pytest.mark.parametrize("size", [1_000, 100_000])
async def test_no_entry_ends_between_a_change_and_its_receipt(size):
    def add(number, cart):
        cart.add(bytes([number]) * size)

    async with running() as a:
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            for number in range(20):
                update = partial(a.replicator.update, request_id=str(number))
                tasks.start_soon(update, f"cart/{number % 3}", ORSet, partial(add, number))
            await anyio.wait_all_tasks_blocked()
            a.store.gate.set()
        entries = await whole_log(a.store)
    assert len(entries) > 2
    for entry in entries:
        receipts = [change for change in entry.changes if change.stream_id.startswith(REQUESTS)]
        assert len(receipts) == sum(len(change.items) for change in entry.changes if change not in receipts)


@pytest.mark.parametrize("checkpoints", [False, True])
async def test_a_repetition_counts_once_after_a_restart_in_another_log(checkpoints):
    async with running() as a:
        token = await count(a, "r")
        if checkpoints:
            await a.replicator.checkpoint()
    await a.store.use_log("a~02")
    async with running(a.store) as a:
        assert await count(a, "r") == token
        assert await visits(a) == 1


async def test_a_repetition_waits_for_the_quorum_again():
    ours, theirs = await new_store(), await new_store("b~01")
    peers = Peers(ours, theirs)
    peers.silent.append(theirs)
    async with running(ours, agreement=peers) as a:
        for _ in range(2):
            with pytest.raises(QuorumTimeoutError):
                await count(a, "r", replicas=2)
        peers.silent.clear()
        token = await count(a, "r", replicas=2)
        assert (await visits(a), theirs.vector[token.log_id]) == (1, token.number)


@pytest.mark.parametrize("is_written", [False, True])
async def test_a_repetition_after_a_failed_commit_counts_once(is_written):
    async with running() as a:
        a.store.loses_replies, a.store.error = is_written, None if is_written else StorageFullError("full")
        with pytest.raises((StorageError, StorageFullError)):
            await count(a, "r")
        a.store.loses_replies, a.store.error = False, None
        await count(a, "r")
        assert await visits(a) == 1


async def test_a_function_that_raises_does_not_use_up_the_id():
    async with running() as a:
        with pytest.raises(ZeroDivisionError):
            await a.replicator.update("visits", GCounter, lambda _: 1 / 0, request_id="r")
        await count(a, "r")
        assert await visits(a) == 1


async def test_a_repetition_with_a_value_discards_its_changes():
    async with running() as a:
        for _ in range(2):
            value = await a.replicator.get("visits", GCounter)
            value.increment()
            await a.replicator.update("visits", value, request_id="r")
            await a.replicator.update("visits", value, request_id="r")
        with pytest.raises(StaleValueError, match="repeated a request"):
            await a.replicator.update("visits", value)
        assert await visits(a) == 1


async def test_a_repetition_neither_deletes_later_data_nor_brings_deleted_data_back():
    async with running() as a:
        await a.replicator.delete("visits", request_id="nothing to delete")
        await count(a, "r")
        await a.replicator.delete("visits", request_id="nothing to delete")
        assert await visits(a) == 1
        await a.replicator.delete("visits", request_id="d")
        await count(a, "r")
        assert await names(a) == []


async def test_an_id_of_another_change_is_refused():
    async with running() as a:
        await count(a, RequestId("r", content=b"1"))
        for other in (
            partial(count, a, RequestId("r", content=b"2")),
            partial(a.replicator.delete, "visits", request_id="r"),
            partial(a.replicator.update, "visits", ORSet, ORSet.clear, request_id="r"),
        ):
            with pytest.raises(RequestIdError, match="another change"):
                await other()
        assert await visits(a) == 1


async def test_replicas_agree_whether_or_not_the_id_arrived_before_the_repetition():
    async with two_replicas() as (a, b):
        token = await count(a, "arrived")
        await send(a.store, b.store)
        assert await count(b, "arrived") == token
        await count(a, "cut off")
        await count(b, "cut off")
        await exchange(a, b)
        await count(a, "cut off")
        assert (await visits(a), await visits(b)) == (3, 3)


@pytest.mark.slow
async def test_a_repetition_with_an_age_is_refused_until_all_members_have_answered():
    first, second = await new_store(), await new_store("b~01")
    peers = Peers(second, first)
    peers.silent.append(first)
    async with running(first) as a, running(second, agreement=peers) as b:
        await count(a, "r")
        with pytest.raises(QuorumTimeoutError, match="nothing was written"):
            await count(b, RequestId("r", age=5))
        assert await visits(b) == 0
        peers.silent.clear()
        await count(b, RequestId("r", age=9))
        await count(b, RequestId("never arrived", age=9))
        assert await visits(b) == 2
        peers.silent.append(first)
        await count(b, RequestId("r", age=10**6))  # a known id needs no member and can have any age
        with pytest.raises(RequestIdError, match="can be forgotten after 600"):
            await count(b, RequestId("unknown", age=600))
        assert await visits(b) == 2


class Members:
    def __init__(self, *names):
        self.names = names
        self.member_count = len(names)

    def member_logs(self):
        return dict.fromkeys(self.names, "")

    def is_alive(self, replica_id):
        return replica_id in self.names


@pytest.fixture
def small(monkeypatch):
    for name, value in (("REGISTERS_MAX", 1), ("KEPT_MIN", 2), ("KEPT_MAX", 4), ("ADDED_BETWEEN_SEARCHES", 2)):
        monkeypatch.setattr(requests, name, value)


def set_time(replica, seconds):
    replica.replicator._machinery._requests._wall_clock = lambda: seconds * 1_000_000


async def receipts(replica):
    return sorted((who, time) for time, who, _ in (await value_of(replica, f"{REQUESTS}0", LWWMap)).values())


@pytest.mark.usefixtures("small")
async def test_a_full_replica_refuses_new_ids_until_old_ones_may_be_forgotten():
    async with running() as a:
        for second in range(4):
            set_time(a, second)
            await count(a, f"r{second}")
        set_time(a, 600)
        with pytest.raises(TooManyRequestsError):
            await count(a, "new")
        await count(a, "r0")
        assert await visits(a) == 4
        set_time(a, 10**6)
        await count(a, "new")
        assert await receipts(a) == [("a", 2), ("a", 3), ("a", 10**6)]


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize(("members", "left"), [("ab", 4), ("b", 0)])
async def test_a_wrong_clock_removes_only_own_receipts_and_those_of_former_members(members, left):
    async with running() as a, running(log_id="b~01", cluster=Members(*members)) as b:
        for number in range(4):
            await count(a, f"a{number}")
        await send(a.store, b.store)
        for number in range(6):
            set_time(b, 10**9 + 1000 * number)
            await count(b, f"b{number}")
        assert [who for who, _ in await receipts(b)].count("a") == left


@pytest.mark.parametrize("request_id", ["", "x" * 129, 17, b"r", "a\0b"])
async def test_an_invalid_id_is_refused(request_id):
    async with running() as a:
        with pytest.raises((TypeError, ValueError), match="request_id"):
            await count(a, request_id)
        assert await names(a) == []


@pytest.mark.parametrize("age", [-1, float("nan"), float("inf"), "5", True])
def test_an_invalid_age_is_refused(age):
    with pytest.raises((TypeError, ValueError), match="age of a request"):
        RequestId("r", age=age)


@pytest.mark.slow
async def test_the_stored_sample_knows_its_ids(tmp_path):
    with tarfile.open(Path(__file__).parents[3] / "data/stored/request-ids-1.tar.gz") as sample:
        sample.extractall(tmp_path, filter="data")
    async with Node.open(tmp_path / "anna", replica_id="anna") as node:
        for request_id in ("first", "second", "third"):
            await count(node, request_id)
        assert await visits(node) == 3
