"""A mirror keeps a copy of keys right, and decodes only what differs from it."""

import anyio
import pytest

import crdts.crdt_type
from calliope import JournalClosedError
from calliope.stores.replica_store import StoredState
from calliope.stores.rows.state_rows import checked_state
from crdts import GCounter, ORMap, ORSet
from replication import KeyChange
from replication.keys.following import key_changes, mirror
from replication.keys.states.key_state import KeyState
from tests.helpers.waiting import until
from tests.unit.replication.keys.bids import BIDS, NAME, release, use_releases
from tests.unit.replication.keys.copies import UNREADABLE, Copy
from tests.unit.replication.keys.replicators import FaultyStore, Running, new_store, running, send

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(mirror, "PAGE_KEYS", 3)
    monkeypatch.setattr(mirror, "DENSE_KEYS_MIN", 2)
    monkeypatch.setattr(key_changes, "WRITTEN_KEYS_MAX", 2)


async def add(replica: Running, *keys: str, element: object = 1) -> None:
    for key in keys:
        await replica.replicator.update(key, ORSet, lambda value: value.add(element))


async def mirrored(replica: Running, copy: Copy) -> dict[str, object]:
    """Start a mirror, let it catch up, and close it."""
    copy.written.clear()
    started = replica.replicator.mirror("r/", copy)
    await started.catch_up()
    started.close()
    return copy.values


async def test_a_start_decodes_and_writes_only_what_differs(monkeypatch):
    copy, store = Copy(), await new_store()
    async with running(store) as a:
        await add(a, "other", *[f"r/{number}" for number in range(8)])
        await a.replicator.delete("r/7")
        await mirrored(a, copy)
        await add(a, "r/1", "r/new", element=2)
        await a.replicator.delete("r/2")
        await a.replicator.checkpoint()
    decoded, load = [], KeyState.load
    async with running(store) as a:
        monkeypatch.setattr(KeyState, "load", lambda key, *rest: decoded.append(key) or load(key, *rest))
        values = await mirrored(a, copy)
    assert values == {f"r/{number}": {1} for number in (0, 3, 4, 5, 6)} | {"r/1": {1, 2}, "r/new": {2}}
    assert copy.written == ["r/1", "r/2", "r/new"]
    assert [key for key in decoded if key in values] == ["r/1", "r/new"]  # the node itself looks at deleted keys


@pytest.mark.parametrize("is_stored", [False, True])
async def test_the_other_branch_of_a_fork_has_another_stamp(is_stored):
    copy = Copy()
    for element in "xy":
        async with running(log_id="a~01") as a:
            await add(a, "r/1", element=element)
            if is_stored:
                await a.replicator.checkpoint()
            assert await mirrored(a, copy) == {"r/1": {element}}


async def test_time_alone_hides_a_key_and_brings_it_back():
    async with running() as a:
        now = [a.replicator._machinery.clocks.now()]
        a.replicator._machinery.clocks.now = lambda: now[0]
        await add(a, "r/1", "r/2")
        await a.replicator.expire("r/1", 1e6)
        copy = Copy()
        started = a.replicator.mirror("r/", copy)
        for seconds, keys in ((0, {"r/1", "r/2"}), (2e6, {"r/2"}), (-2e6, {"r/1", "r/2"})):
            now[0] += seconds
            await started.catch_up()
            assert copy.values.keys() == keys


async def test_an_unreadable_key_is_written_again_when_its_type_is_imported(monkeypatch):
    async with running(log_id="a~01") as a, running(log_id="b~01") as b:
        with monkeypatch.context() as patch:
            patch.setitem(crdts.crdt_type._types, NAME, BIDS[3])
            await a.replicator.update("r/1", ORMap, lambda lot: lot.update("bids", BIDS[3], lambda bids: bids.bid(5)))
        await send(a.store, b.store)
        copy = Copy()
        started = b.replicator.mirror("r/", copy)
        await started.catch_up()
        assert copy.values == {"r/1": UNREADABLE}
        monkeypatch.setitem(crdts.crdt_type._types, NAME, BIDS[3])
        await started.catch_up()
        assert copy.values == {"r/1": {"bids": {5}}}


async def test_a_value_without_skipped_changes_is_replaced_by_a_program_that_reads_them(monkeypatch):
    use_releases(monkeypatch)
    copy, store = Copy(), await new_store("b~01")
    async with running(log_id="a~01") as a:
        await a.replicator.update("r/1", BIDS[3], lambda bids: [bids.bid(5), bids.bid(6), bids.withdraw(5)])
        await send(a.store, store)
    with release(1):
        async with running(store) as b:
            assert await mirrored(b, copy) == {"r/1": UNREADABLE}
            await b.replicator.skip_unreadable("r/1")
            await b.replicator.checkpoint()
            assert await mirrored(b, copy) == {"r/1": {5, 6}}
    async with running(store) as b:
        assert await mirrored(b, copy) == {"r/1": {6}}


async def test_a_damaged_state_is_reported_and_stops_no_other_key():
    store = await new_store()
    await store.save_states([StoredState("r/1", "ORSet", b"damaged")])
    async with running(store) as a:
        await add(a, "r/2")
        assert await mirrored(a, Copy()) == {"r/1": UNREADABLE, "r/2": {1}}


async def test_a_state_that_fails_its_checksum_stops_no_other_key():
    class Damaged(FaultyStore):
        async def states(self, **options):
            page = await super().states(**options)
            return [await self.load_state(each.key) for each in page] if options.get("bodies", True) else page

        async def load_state(self, key):
            stored = await super().load_state(key)
            if stored is not None and key == "r/1":
                checked_state((key, stored.type_name, stored.body, 0))
            return stored

    store = Damaged()
    await store.use_log("a~01")
    async with running(store) as a:
        await add(a, "r/1", "r/2")
        await a.replicator.checkpoint()
    async with running(store) as a:
        assert await mirrored(a, Copy()) == {"r/1": UNREADABLE, "r/2": {1}}


async def test_a_copy_cannot_change_what_the_node_shows():
    class Meddling(Copy):
        async def write(self, changes: list[KeyChange]) -> None:
            changes[0].value.increment(5)

    async with running() as a:
        await a.replicator.update("r/1", GCounter, lambda counter: counter.increment(1))
        await mirrored(a, Meddling())
        assert (await a.replicator.get("r/1", GCounter)).value == 1


async def test_an_error_of_the_copy_is_visible_and_retried(monkeypatch, caplog):
    monkeypatch.setattr(mirror, "WRITING_AGAIN", mirror.Backoff(first_seconds=0.001, longest_seconds=0.001))
    copy = Copy()
    copy.room = 1
    async with running() as a, a.replicator.mirror("r/", copy) as started:
        await add(a, "r/1", "r/2", "r/3")
        with pytest.raises(OSError, match="the copy is full"):
            await started.catch_up()
        assert isinstance(started.error, OSError)
        with anyio.fail_after(60):
            await until(lambda: "the copy is full" in caplog.text, pause=0.001)
            copy.room = None
            await until(lambda: started.error is None, pause=0.001)
        assert copy.values.keys() == {"r/1", "r/2", "r/3"}
    with pytest.raises(JournalClosedError):
        await started.catch_up()


async def test_a_copy_that_often_fails_is_not_written_again_what_it_has_taken(monkeypatch):
    monkeypatch.setattr(mirror, "PAGE_KEYS", 100)
    copy, keys = Copy(), [f"r/{number}" for number in range(6)]
    async with running() as a:
        started = a.replicator.mirror("r/", copy)
        await started.catch_up()
        await add(a, *keys)
        write, outcomes = copy.write, iter([True, False, True, False, True])

        async def sometimes(changes):
            if not next(outcomes):
                raise OSError("busy")
            await write(changes)

        monkeypatch.setattr(copy, "write", sometimes)
        for _ in range(2):
            with pytest.raises(OSError, match="busy"):
                await started.catch_up()
        await started.catch_up()
    assert copy.written == keys


async def test_looking_again_writes_the_named_keys_or_what_the_copy_has_lost():
    copy = Copy()
    async with running() as a:
        await add(a, "r/1", "r/2", "other")
        started = a.replicator.mirror("r/", copy)
        await started.catch_up()
        started.look_again(["r/1", "other"])
        await started.catch_up()
        del copy.rows["r/2"]
        started.look_again()
        await started.catch_up()
    assert copy.written == ["r/1", "r/2", "r/1", "r/2"]


async def test_a_mirror_ends_when_its_node_does():
    async with anyio.create_task_group() as tasks, running() as a:
        started = a.replicator.mirror("", Copy())
        tasks.start_soon(started.run)
        await started.catch_up()
    assert started.error is None


async def test_a_wrong_copy_is_refused():
    async with running() as a:
        with pytest.raises(TypeError, match="`stamps` and `write`"):
            a.replicator.mirror("r/", {})
