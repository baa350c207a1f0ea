"""The promises of a store that deletes replicated events; see `calliope/stores/replica/deleting.py`."""
# ruff: noqa: D102 - the name of a test is a sentence

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from calliope.errors import EventsRemovedError, ForkedLogError
from calliope.stores.protocol import has_deletions
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.replica_store import Writing
from calliope.stores.store import Store
from calliope.stores.versioned import LogEntry, log_entry
from calliope.testing.everything import everything
from calliope.testing.log_entries import events, whole_log
from calliope.testing.requests import append_of, writing_of
from crdts import VersionVector

_LOG = "berlin~0000000a"
_FOLLOWING = Writing("berlin", b"token", frozenset(), {}, follows_journal=True)


async def erase(store: Store, *records: StoredRecord) -> None:
    """Delete records as a node does: after a newer event."""
    await store.append(append_of("newest"))
    await store.erase_replicated(records)


async def _write(
    store: Store, stream_id: str, count: int = 1, event_id: str | None = None, tags: tuple[str, ...] = ()
) -> list[StoredRecord]:
    if not store.log_id:
        await store.use_log(_LOG)
    request = append_of(stream_id, *[b"\x01"] * count, kind="replicated", event_id=event_id, tags=tags)
    return (await store.append_replicated(request, _FOLLOWING)).records


def _entry(number: int, *stream_ids: str) -> LogEntry:
    return log_entry("paris~1", number, "events", [events(stream_id, number) for stream_id in stream_ids])


async def _replicated(store: Store) -> list[StoredRecord]:
    return await everything(store, Selection(kind="replicated", skip_removed=True), limit=2)


class DeletionContract:
    """Rows, blanks, writer names, and thinned entries."""

    async def test_pages_tell_whether_a_journal_has_deletions(self, replica: Store) -> None:
        await _write(replica, "s")
        assert (replica.can_delete_replicated, await replica.obstacle_to_deleting()) == (True, "")
        for expected in False, True:
            pages = [await replica.read_stream(name, after=n, limit=1) for name, n in (("s", 0), ("s", 1), ("t", 0))]
            pages.append(await replica.read_all(Selection(), after=0, limit=1))
            assert {await has_deletions(replica), *[page.has_deletions for page in pages]} == {expected}
            await replica.erase_replicated(())

    async def test_emptied_streams_disappear_with_their_writers_ids_and_tags(self, replica: Store) -> None:
        gone = await _write(replica, "a", 3, "id", ("tag",)) + await _write(replica, "b")
        kept = await _write(replica, "c", tags=("tag",))
        for _ in range(2):  # a repetition changes nothing
            await erase(replica, *gone)
            assert [each.stream_id for each in await replica.streams(prefix="", after="", limit=9)] == ["c", "newest"]
            assert await _replicated(replica) == await everything(replica, Selection(tags=frozenset({"tag"}))) == kept
            assert not await replica.stream_version("a")
        (again,) = await _write(replica, "a", 1, "id")
        assert (again.sequence_number, again.version) == (1, {again.writer: 1})
        await erase(replica, *gone)
        assert await _replicated(replica) == [*kept, again]

    async def test_a_writer_name_never_repeats_a_counter_in_one_stream(self, replica: Store) -> None:
        (lasting,) = await _write(replica, "lasting")
        writers = []
        for _ in range(4):
            (record,) = await _write(replica, "s")
            writers.append(record.writer)
            await erase(replica, record)
        assert len(set(writers)) == 4
        assert (await _write(replica, "lasting"))[0].version == {lasting.writer: 2}

    async def test_a_stream_keeps_its_numbers_when_it_loses_its_first_events(self, replica: Store) -> None:
        records = [*await _write(replica, "s", 2), *await _write(replica, "s")]
        await erase(replica, *records[:2])
        with pytest.raises(EventsRemovedError) as caught:
            await replica.read_stream("s", after=0, limit=9)
        assert caught.value.through == 2
        (later,) = await _write(replica, "s")
        assert (await replica.read_stream("s", after=2, limit=9)).records == [records[2], later]
        pages = await replica.read_replicated([("s", 0, 1), ("t", 0, 1), ("s", 3, 9)])
        assert [page.records for page in pages] == [records[2:], [], [later]]
        assert await everything(replica, Selection(kind="replicated")) == [records[2], later]  # the ledger reports it

    async def test_only_a_read_of_its_stream_returns_a_blank(self, replica: Store) -> None:
        await replica.receive([_entry(1, "s")])
        (survivor,), (deleted,) = await _replicated(replica), await _write(replica, "s", 1, "id", ("tag",))
        await erase(replica, deleted)
        first, blank = (await replica.read_stream("s", after=0, limit=9)).records
        assert (first, blank.is_blank, blank.position, blank.payload) == (survivor, True, deleted.position, b"\xc0")
        assert (blank.attributes.event_id, blank.attributes.tags) == (None, ())
        assert await _replicated(replica) == [survivor]
        assert not await everything(replica, Selection(tags=frozenset({"tag"})))
        assert (await replica.read_backwards(Selection(kind="replicated"), before=99, limit=9)).records == [survivor]

        reply = await replica.append_replicated(append_of("s", kind="replicated", event_id="id"), writing_of("rome"))
        assert (reply.written, reply.concurrent, reply.records[0].sequence_number) == (True, [survivor], 3)
        await erase(replica, survivor, *reply.records)
        assert await replica.stream("s") is None

    async def test_a_stream_can_begin_with_an_event_whose_predecessors_never_arrive(self, replica: Store) -> None:
        await replica.erase_replicated(())
        await replica.receive([_entry(5, "s")], snapshot=VersionVector({"paris~1": 5}))
        (record,) = await everything(replica)
        assert (record.sequence_number, record.version) == (5, {"paris": 5})
        await erase(replica, record)
        assert await replica.stream("s") is None

    async def test_a_plain_stream_with_the_same_id_stays(self, replica: Store) -> None:
        plain = await replica.append(append_of("s")) + await replica.append(append_of("s"))
        await replica.remove_events("s", through=1)
        await replica.receive([_entry(1, "s")])
        await erase(replica, *await _replicated(replica))
        assert (await replica.read_stream("s", after=1, limit=9)).records == plain[1:]
        with pytest.raises(EventsRemovedError):
            await replica.read_all(Selection(prefix="s"), after=0, limit=9)

    async def test_a_plain_record_and_the_newest_one_are_refused(self, replica: Store) -> None:
        plain, older, newest = (
            await replica.append(append_of("p")),
            await _write(replica, "s"),
            await _write(replica, "s"),
        )
        for wrong in plain, newest:
            with pytest.raises(ValueError, match="nothing was deleted"):
                await replica.erase_replicated([*older, *wrong])
        assert await everything(replica) == [*plain, *older, *newest]

    async def test_a_thinned_entry_keeps_its_checksum_and_the_places_of_its_changes(self, replica: Store) -> None:
        first, second, third = entries = [_entry(1, "a"), _entry(2, "a", "b", "c"), _entry(3, "a")]
        await replica.receive(entries)
        await replica.erase_replicated(())
        await replica.raise_floor(VersionVector({"paris~1": 2, "unknown~1": 1}))
        for _ in range(2):
            await replica.thin_entries([(first, None), (second, second.without(0b011))])
        rest, last = await whole_log(replica)
        assert (rest.checksum, list(rest.numbered_changes), last) == (second.checksum, [2], third)
        assert (replica.floor.to_dict(), replica.vector.to_dict()) == ({"paris~1": 2}, {"paris~1": 3})
        assert not replica.log_tail.covers(0)
        await replica.receive(entries)  # entries that come again bring nothing back
        assert await whole_log(replica) == [rest, last]
        with pytest.raises(ForkedLogError):
            await replica.receive([_entry(2, "other")])
        assert not msgspec.structs.replace(rest, body=rest.body[:-1] + b"!").is_whole


class DurableDeletionContract(DeletionContract):
    """Deletions last, and other processes learn of them."""

    open_store: Callable[[Path], Awaitable[Any]]

    async def test_another_process_learns_that_a_stream_has_disappeared(self, replica: Store, tmp_path: Path) -> None:
        other = await self.open_store(tmp_path)
        try:
            writers = []
            for _ in range(3):
                (record,) = await _write(other, "s")
                assert record.sequence_number == 1
                writers.append(record.writer)
                await replica.append(append_of("newest"))
                await _write(other, "t")  # so that only the deletion is new to it
                await replica.erase_replicated([record])
            assert (len(set(writers)), await has_deletions(other)) == (3, True)
        finally:
            await other.aclose()

    async def test_the_tail_of_another_process_shows_no_blank(self, replica: Store, tmp_path: Path) -> None:
        other = await self.open_store(tmp_path)
        try:
            await replica.receive([_entry(1, "s")])
            await erase(replica, *await _write(replica, "s"))
            await other.append(append_of("later"))
            assert not other.tail.covers(1) or not any(each.is_blank for each in other.tail.after(1, Selection()))
        finally:
            await other.aclose()
