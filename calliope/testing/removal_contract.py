"""The promises of stores that can remove old events."""
# ruff: noqa: D102 - the name of a test is a sentence

from contextlib import AsyncExitStack
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from calliope.errors import EventsRemovedError, ExpectedVersionError, StreamKindError
from calliope.limits import POSITION_MAX
from calliope.stores.adapting import as_store
from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection, StoredRecord, minted_id
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.store import Store
from calliope.testing.everything import everything
from calliope.testing.live_contract import PATIENCE_SECONDS, follow_to
from calliope.testing.requests import append_of, writing_of
from calliope.testing.snapshot_contract import snapshot_of

LEFT = Selection(skip_removed=True)


def removing(store: EventStore) -> Store:
    """Return a store as one that can remove events."""
    store = as_store(store)
    store.check_can_remove()
    return store


async def _written(store: EventStore, count: int = 10) -> list[StoredRecord]:
    """Append events to the streams "a" and "b" in turn, each in a request of its own."""
    return [(await store.append(append_of("ab"[n % 2], b"%d" % (n % 10), tags=("red",))))[0] for n in range(count)]


class RemovalContract:
    """Removing: what is left reads as before, what is gone is an error and never damage."""

    async def test_removed_events_are_gone_and_all_others_stay_as_they_were(self, store: EventStore) -> None:
        log = await _written(store)
        assert await removing(store).remove_events("a", through=3) == 3
        left = [record for record in log if record.stream_id == "b" or record.sequence_number > 3]
        for limit in (1, 2, 1_000):
            assert await everything(store, LEFT, limit=limit) == left
            assert await everything(store, Selection(tags=frozenset({"red"}), skip_removed=True), limit=limit) == left
        page = await store.read_stream("a", after=3, limit=10)
        assert page.records == [record for record in left if record.stream_id == "a"]
        assert await everything(store, Selection(stream_id="b")) == [
            record for record in log if record.stream_id == "b"
        ]

    async def test_a_new_stream_can_start_after_events_that_are_elsewhere(self, store: EventStore) -> None:
        (first,) = await store.append(replace(append_of("a", expected_version=0), starts_after=5))
        (second,) = await store.append(replace(append_of("a"), starts_after=9))
        assert (first.sequence_number, second.sequence_number) == (6, 7)
        assert (await store.read_stream("a", after=5, limit=10)).records == [first, second]
        with pytest.raises(EventsRemovedError) as raised:
            await store.read_stream("a", after=0, limit=10)
        assert raised.value.through == 5

    async def test_a_stream_cannot_start_outside_the_sequence_numbers(self, store: EventStore) -> None:
        for starts_after in (-5, POSITION_MAX):
            with pytest.raises(ValueError, match=f"starts_after must be from 0 to .*, not {starts_after}"):
                await store.append(replace(append_of("a"), starts_after=starts_after))
        assert await everything(store, LEFT) == []
        assert (await store.append(append_of("a")))[0].sequence_number == 1

    async def test_a_removal_with_a_number_out_of_range_is_refused(self, store: EventStore) -> None:
        log = await _written(store)
        for number in (-1, POSITION_MAX + 1):
            with pytest.raises(ValueError, match=f"through must be from 0 to .*, not {number}"):
                await removing(store).remove_events("a", through=number)
            with pytest.raises(ValueError, match=f"last_position must be from 0 to .*, not {number}"):
                await removing(store).delete_stream("a", last_position=number)
        assert await everything(store, Selection()) == log

    async def test_a_read_that_starts_before_removed_events_is_an_error(self, store: EventStore) -> None:
        log = await _written(store)
        await removing(store).remove_events("a", through=3)
        for after in (0, 2):
            with pytest.raises(EventsRemovedError) as raised:
                await store.read_stream("a", after=after, limit=10)
            assert (raised.value.stream_id, raised.value.through, raised.value.position) == ("a", 3, None)
        last_removed = log[4].position
        for selection in (Selection(), Selection(prefix="a"), Selection(types=frozenset({"Happened"}))):
            for after in (0, last_removed - 1):
                with pytest.raises(EventsRemovedError) as raised:
                    await store.read_all(selection, after=after, limit=10)
                assert (raised.value.stream_id, raised.value.through, raised.value.position) == ("a", 3, last_removed)
            page = await store.read_all(selection, after=last_removed, limit=10)
            assert page.records == [record for record in selection.among(log) if record.position > last_removed]
        assert await everything(store, Selection(prefix="b")) == [record for record in log if record.stream_id == "b"]

    async def test_the_last_event_of_a_stream_stays_and_its_numbers_go_on(self, store: EventStore) -> None:
        log = await _written(store)
        assert await removing(store).remove_events("a", through=POSITION_MAX) == 4
        assert (await store.read_stream("a", after=4, limit=10)).records == [log[8]]
        summary = await store.stream("a")
        assert summary is not None
        assert summary.sequence_number == 5
        with pytest.raises(ExpectedVersionError):
            await store.append(append_of("a", expected_version=1))
        (sixth,) = await store.append(append_of("a", expected_version=5))
        assert (sixth.sequence_number, sixth.position > log[-1].position) == (6, True)

    async def test_removing_again_or_less_changes_nothing(self, store: EventStore) -> None:
        await _written(store)
        assert await removing(store).remove_events("a", through=0) == 0
        assert await removing(store).remove_events("a", through=3) == 3
        left = await everything(store, LEFT)
        for through in (0, 2, 3):
            assert await removing(store).remove_events("a", through=through) == 3
        assert await removing(store).remove_events("unknown", through=3) == 0
        assert await everything(store, LEFT) == left
        assert await removing(store).remove_events("a", through=4) == 4

    @pytest.mark.parametrize(("count", "size"), [(300, 10), (20, 100_000)])
    async def test_large_requests_are_removed_as_far_as_they_are_stored_together(
        self, store: EventStore, count: int, size: int
    ) -> None:
        log = [record for _ in range(4) for record in await store.append(append_of("a", *[bytes(size)] * count))]
        through = await removing(store).remove_events("a", through=2 * count + 1)
        assert count <= through <= 2 * count + 1
        assert await everything(store, LEFT, limit=70) == log[through:]
        page = await store.read_stream("a", after=through, limit=5)
        assert page.records == log[through : through + 5]

    async def test_snapshots_and_the_events_after_them_still_load(self, store: EventStore) -> None:
        log = await _written(store)
        await store.save_snapshot(snapshot_of("a", 4))
        await removing(store).remove_events("a", through=3)
        snapshot, page = await store.read_since_snapshot("a", through=POSITION_MAX, limit=10)
        assert snapshot == snapshot_of("a", 4)
        assert page.records == [log[6], log[8]]
        with pytest.raises(EventsRemovedError):
            await store.read_since_snapshot("a", through=3, limit=10)

    async def test_ids_of_removed_events_are_forgotten(self, store: EventStore) -> None:
        named = await store.append(append_of("a", b"1", event_id="id"))
        unnamed = await store.append(append_of("a", b"2"))
        await store.append(append_of("a", b"3"))
        await removing(store).remove_events("a", through=2)
        again = await store.append(append_of("a", b"4", event_id="id"))
        assert again[0].sequence_number == 4 != named[0].sequence_number
        minted = minted_id(store.journal_id, unnamed[0].position)
        assert (await store.append(append_of("a", b"5", event_id=minted)))[0].sequence_number == 5

    async def test_a_deleted_stream_leaves_nothing_and_starts_anew(self, store: EventStore) -> None:
        log = await _written(store)
        await store.save_snapshot(snapshot_of("a", 4))
        await removing(store).remove_events("a", through=2)
        assert await removing(store).delete_stream("a")
        assert await store.stream("a") is None
        assert [summary.stream_id for summary in await store.streams(prefix="", after="", limit=10)] == ["b"]
        assert await store.list_snapshots("a") == []
        assert await everything(store) == [record for record in log if record.stream_id == "b"]
        (first,) = await store.append(append_of("a", b"new", expected_version=0))
        assert (first.sequence_number, first.position > log[-1].position) == (1, True)
        assert await everything(store, Selection(stream_id="a")) == [first]
        assert await removing(store).delete_stream("unknown")

    async def test_the_newest_event_of_the_journal_stays_so_that_its_position_is_not_used_again(
        self, store: EventStore
    ) -> None:
        log = await _written(store)
        if not await removing(store).delete_stream("b"):
            assert await everything(store, LEFT, after=log[-2].position) == [log[-1]]
        (following,) = await store.append(append_of("c"))
        assert following.position > log[-1].position
        assert await removing(store).delete_stream("b")
        assert await store.stream("b") is None

    async def test_a_stream_with_a_newer_event_than_the_caller_knows_is_not_deleted(self, store: EventStore) -> None:
        log = await _written(store)
        await store.save_snapshot(snapshot_of("a", 4))
        assert not await removing(store).delete_stream("a", last_position=log[6].position)
        assert await everything(store) == log
        assert await store.list_snapshots("a")
        assert await removing(store).delete_stream("a", last_position=log[8].position)

    async def test_the_error_for_one_selected_stream_names_its_last_removed_position(self, store: EventStore) -> None:
        log = await _written(store)
        await removing(store).remove_events("a", through=2)
        await removing(store).remove_events("b", through=3)
        with pytest.raises(EventsRemovedError) as raised:
            await store.read_all(Selection(stream_id="a", kind="plain"), after=0, limit=1)
        assert (raised.value.through, raised.value.position) == (2, log[2].position)

    async def test_an_archive_may_start_a_stream_after_any_number(self, store: EventStore) -> None:
        await store.append(append_of("before"))
        request = append_of("a", b"8", b"9", event_id="id")
        request = type(request)("a", "plain", request.events, request.timestamp, 0, "id", 7)
        records = await store.append(request)
        assert [record.sequence_number for record in records] == [8, 9]
        assert await store.append(request) == records
        assert (await store.append(append_of("a", expected_version=9)))[0].sequence_number == 10
        with pytest.raises(EventsRemovedError) as raised:
            await store.read_stream("a", after=0, limit=10)
        assert raised.value.through == 7
        assert (await store.read_stream("a", after=7, limit=2)).records == records

    async def test_replicated_streams_are_refused(self, store: EventStore) -> None:
        if not isinstance(store, ReplicaStore):
            pytest.skip("this store has no replicated streams")
        await store.append_replicated(append_of("r", b"1", b"2", kind="replicated"), writing_of())
        await store.append(append_of("a"))
        log = await everything(store)
        with pytest.raises(StreamKindError):
            await removing(store).remove_events("r", through=1)
        with pytest.raises(StreamKindError):
            await removing(store).delete_stream("r")
        assert await everything(store) == log

    async def test_others_write_and_follow_meanwhile(self, store: EventStore) -> None:
        seen: list[StoredRecord] = []
        written: list[StoredRecord] = []

        async def write() -> None:
            for n in range(40):
                written.extend(await store.append(append_of("ab"[n % 2], b"%d" % (n % 10))))
            written.extend(await store.append(append_of("b", b"last")))

        async def remove() -> None:
            for through in range(2, 20, 3):
                await removing(store).remove_events("a", through=through)

        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as group:
                group.start_soon(follow_to, store, Selection(stream_id="b"), b"last", seen)
                group.start_soon(write)
                group.start_soon(remove)
        assert seen == [record for record in written if record.stream_id == "b"]
        left = await everything(store, LEFT)
        assert [record for record in left if record.stream_id == "b"] == seen
        assert left[-1] == written[-1]


class DurableRemovalContract:
    """Removals last after the process ends, and other processes learn of them."""

    async def open_store(self, folder: Path) -> EventStore:
        raise NotImplementedError

    async def test_removed_events_stay_removed_after_opening_again(self, tmp_path: Path, anyio_backend: object) -> None:
        async with AsyncExitStack() as stack:
            store = await self.open_store(tmp_path)
            stack.push_async_callback(store.aclose)
            await _written(store)
            await removing(store).remove_events("a", through=3)
            await removing(store).delete_stream("b")
            await store.append(append_of("c"))
            await removing(store).delete_stream("b")
            left = await everything(store, LEFT)
        async with AsyncExitStack() as stack:
            store = await self.open_store(tmp_path)
            stack.push_async_callback(store.aclose)
            assert await everything(store, LEFT) == left
            assert store.tail.position == left[-1].position
            with pytest.raises(EventsRemovedError):
                await store.read_all(Selection(), after=0, limit=10)
            assert (await store.append(append_of("a")))[0].sequence_number == 6
            assert (await store.append(append_of("b")))[0].sequence_number == 1

    async def test_another_open_store_continues_after_a_removal(self, tmp_path: Path, anyio_backend: object) -> None:
        async with AsyncExitStack() as stack:
            one, two = await self.open_store(tmp_path), await self.open_store(tmp_path)
            stack.push_async_callback(one.aclose)
            stack.push_async_callback(two.aclose)
            for store in (one, two):
                await _written(store, 4)
            await removing(one).remove_events("a", through=3)
            await one.append(append_of("c"))
            assert await removing(one).delete_stream("b")
            assert (await two.append(append_of("b")))[0].sequence_number == 1
            assert (await two.append(append_of("a")))[0].sequence_number == 5
            assert await everything(one, LEFT) == await everything(two, LEFT)
            with pytest.raises(EventsRemovedError):
                await two.read_stream("a", after=0, limit=10)
