"""The promises of a replica's store that keeps its data after it closes, and that several processes can open."""
# ruff: noqa: D102 - the name of a test is a sentence

from collections.abc import Sequence
from pathlib import Path

import anyio

from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.versioned import log_entry
from calliope.testing.everything import everything
from calliope.testing.log_entries import entries_of, events, operations, present_states, whole_log
from calliope.testing.requests import append_of, writing_of


class DurableReplicaContract:
    """Reopening, and several open stores of one journal."""

    async def open_store(self, folder: Path) -> ReplicaStore:
        """Open a store; see `ReplicaStoreContract`."""
        raise NotImplementedError

    async def test_the_log_is_there_after_opening_again(self, tmp_path: Path, anyio_backend: object) -> None:
        store = await self.open_store(tmp_path)
        await store.use_log("berlin~1")
        await store.append_operations([operations()])
        await store.append_replicated(append_of("s", b"1", kind="replicated", event_id="id"), writing_of())
        await store.receive([*entries_of("paris~1", 1, 2), log_entry("rome~1", 1, "events", [events()])])
        await store.save_states([StoredState("k", "GCounter", b"state")], checkpoint=3)
        await store.forget_operations(through=1)
        await store.remember("members", b"1")
        before = await _held(store)
        await store.aclose()
        store = await self.open_store(tmp_path)
        try:
            assert await _held(store) == before
            assert store.log_tail.covers(store.log_tail.position)
            again = append_of("s", b"other", kind="replicated", event_id="id")
            assert [r.payload for r in (await store.append_replicated(again, writing_of())).records] == [b"1"]
            new = await store.append_replicated(append_of("s", b"2", kind="replicated"), writing_of())
            assert (new.records[0].version, len(new.concurrent)) == ({"berlin": 2}, 1)
            assert store.vector["berlin~1"] == 3
        finally:
            await store.aclose()

    async def test_a_deleted_state_does_not_return_after_opening_again(
        self, tmp_path: Path, anyio_backend: object
    ) -> None:
        store = await self.open_store(tmp_path)
        kept = StoredState("b", "GCounter", b"kept")
        await store.receive(entries_of("paris~1", 1))
        await store.save_states([StoredState("a", "GCounter", b"old"), kept])
        await store.save_states([StoredState.absent("a")], checkpoint=1)
        await store.aclose()
        store = await self.open_store(tmp_path)
        try:
            assert await store.load_state("a") in (None, StoredState.absent("a"))
            assert (await present_states(store), store.checkpoint) == ([kept], 1)
        finally:
            await store.aclose()

    async def test_two_stores_of_one_journal_number_one_log(self, tmp_path: Path, anyio_backend: object) -> None:
        first, second = await self.open_store(tmp_path), await self.open_store(tmp_path)
        try:
            await first.use_log("berlin~1")
            for counter in range(1, 6):
                _, here = await first.append_operations([operations(counter)])
                _, there = await second.append_operations([operations(100 + counter)])
                assert (here, there) == (3 * counter - 2, 3 * counter - 1)
                await second.append_replicated(append_of("s", kind="replicated"), writing_of())
                await second.receive(entries_of("paris~1", counter))
            await first.append_operations([operations(200)])
            assert first.vector == {"berlin~1": 16, "paris~1": 5}
            log = await whole_log(first)
            assert [entry.number for entry in log if entry.log_id == "berlin~1"] == list(range(1, 17))
            assert [entry for _, entry in first.log_tail.after(0)] == log
            assert await whole_log(second) == log
            assert second.log_id == "berlin~1"
        finally:
            await first.aclose()
            await second.aclose()

    async def test_the_vector_has_written_events_and_all_before_them(
        self, tmp_path: Path, anyio_backend: object
    ) -> None:
        # A write waits until a quorum holds this vector. With an older one, it would be confirmed too early.
        first, second = await self.open_store(tmp_path), await self.open_store(tmp_path)
        try:
            await first.use_log("berlin~1")
            for number in range(1, 4):
                await second.receive(entries_of("paris~1", *range(1, number + 1)))
                await first.append_replicated(append_of("s", b"1", kind="replicated"), writing_of())
                assert first.vector == {"berlin~1": number, "paris~1": number}
        finally:
            await first.aclose()
            await second.aclose()

    async def test_the_tail_sees_what_another_store_of_the_journal_writes(
        self, tmp_path: Path, anyio_backend: object
    ) -> None:
        first, second = await self.open_store(tmp_path), await self.open_store(tmp_path)
        try:
            await first.use_log("berlin~1")
            with anyio.fail_after(20):
                for number in range(1, 6):
                    await first.append_operations([operations(number)])
                    await second.log_tail.wait(number - 1)
                    assert second.log_tail.position == number
                    assert second.vector == {"berlin~1": number}
                await first.receive(entries_of("paris~1", 1))
                await second.log_tail.wait(5)
            assert second.vector == {"berlin~1": 5, "paris~1": 1}
            assert [entry for _, entry in second.log_tail.after(0)] == await whole_log(first)
        finally:
            await first.aclose()
            await second.aclose()


async def _held(store: ReplicaStore) -> Sequence[object]:
    return (
        (store.log_id, store.vector, store.floor, store.checkpoint, store.log_tail.position),
        await whole_log(store),
        await everything(store),
        await store.states(limit=10),
        await store.remembered(),
        await store.stream_version("s"),
    )
