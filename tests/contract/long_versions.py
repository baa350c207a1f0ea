"""What SQLite and PostgreSQL must do with long versions: keep differences, and show only whole versions."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import anyio
import msgspec
import pytest

from calliope.errors import CorruptRecordError, ForkedLogError
from calliope.stores.memory import MemoryStore
from calliope.stores.record import Selection
from calliope.stores.replica import bases, stream_versions
from calliope.stores.replica.archiving import ARCHIVED_FACT, ArchivedLog
from calliope.stores.replica.log_batch import ReplicatedAppend
from calliope.stores.replica.stream_versions import LONG
from calliope.stores.replica_store import Writing
from calliope.stores.versioned import LogEntry, log_entry
from calliope.testing.deletion_contract import erase
from calliope.testing.log_entries import NOTHING, events, operations, whole_log
from calliope.testing.requests import append_of, writing_of
from crdts import VersionVector

COUNT = 40


def entry(number: int, writers: range = range(LONG), *, stream_id: str = "s", lead: int = 0) -> LogEntry:
    """Each entry has observed more of 16 writers, so that a base lasts for 8 events."""
    observed = {f"pod-{each:03}": number + lead if each < 16 else 1 for each in writers}
    change = msgspec.structs.replace(events(stream_id, number, writer="rome"), observed=observed)
    return log_entry("rome~1", number, "events", [change])


def following(replica_id: str) -> Writing:
    return Writing(replica_id, b"token", frozenset(), {}, follows_journal=True)


class WithLowThreshold:
    """Makes nearly every version long, and nearly every base miss the cache."""

    @pytest.fixture(autouse=True, params=[1, 2], ids="long from {}".format)
    def _low_threshold(self, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(stream_versions, "LONG", request.param)
        monkeypatch.setattr(bases, "BASES_CACHED_MAX", 2)
        monkeypatch.setattr(bases, "CACHED_BYTES_MAX", 200)


class LongVersionsContract:
    """A subclass has `open_store`, `column`, `check_damages`, and the statements FORMAT, BASES, DAMAGE and LOSS."""

    pytestmark = pytest.mark.anyio

    @asynccontextmanager
    async def opened(self, folder: Path) -> AsyncIterator:
        store = await self.open_store(folder)
        try:
            yield store
        finally:
            await store.aclose()

    @pytest.fixture
    async def filled(self, tmp_path: Path, anyio_backend: str) -> Path:
        async with self.opened(tmp_path) as store:
            for first in range(1, COUNT, 4):
                await store.receive([entry(number) for number in range(first, first + 4)])
        assert self.column(tmp_path, self.BASES) == [1, 9, 17, 25, 33]
        return tmp_path

    async def archive(self, store, rows: int, entries: int) -> None:
        if entries:
            await store.remove_event_entries(0, ArchivedLog("archive", entries, {"rome~1": entries}, entries))
        await store.remove_replicated_events("s", through=rows)

    async def test_deleted_events_leave_their_bases_until_the_log_is_thinned(self, filled: Path):
        async with self.opened(filled) as store:
            records, entries = (await store.read_stream("s", after=0, limit=COUNT)).records, await whole_log(store)
            await erase(store, *records[:20])
            await store.raise_floor(store.vector)
            await store.thin_entries([(each, None) for each in entries[:12]])
            assert self.column(filled, self.BASES) == [9, 17, 25, 33]
            assert (await store.read_stream("s", after=20, limit=COUNT)).records == records[20:]
            await erase(store, *records[20:])
            await store.receive([entry(COUNT + 1, stream_id="t")])  # on SQLite, it can get the number of that stream
            await store.thin_entries([(each, None) for each in entries[12:-1]])
            assert await whole_log(store) == [entries[-1], entry(COUNT + 1, stream_id="t")]
            await store.thin_entries([(entries[-1], None)])
        assert (self.column(filled, self.BASES), self.column(filled, self.FORMAT)) == ([COUNT + 3], [6])
        self.check_damages(filled, 0)

    async def test_a_long_version_keeps_whether_it_is_concurrent_after_a_deletion(self, tmp_path: Path):
        async with self.opened(tmp_path) as store:
            await store.erase_replicated(())
            concurrent = log_entry("oslo~1", 1, "events", [events(writer="oslo")])
            await store.receive([entry(5), concurrent, entry(6)], snapshot=VersionVector({"rome~1": 5}))
        async with self.opened(tmp_path) as store:
            records = (await store.read_stream("s", after=4, limit=9)).records
        assert [each.attributes.is_concurrent for each in records] == [False, True, True]
        assert self.column(tmp_path, self.BASES) == [1]

    @pytest.mark.parametrize(
        ("writers", "form", "is_cut"),
        [(range(LONG - 1), 2, False), (range(LONG), 5, True), (range(LONG, 0, -1), 5, False)],
        ids=["short", "long", "not sorted"],
    )
    async def test_an_entry_keeps_its_bytes(self, tmp_path: Path, writers: range, form: int, is_cut: bool):
        async with self.opened(tmp_path) as store:
            await store.receive([entry(1, writers)])
        assert self.column(tmp_path, self.FORMAT) == [form]
        assert (self.column(tmp_path, "SELECT body FROM log_entry") != [entry(1, writers).body]) == is_cut
        async with self.opened(tmp_path) as store:
            assert await whole_log(store) == [entry(1, writers)]
            assert await store.remembered() == {}

    async def test_rows_are_small(self, filled: Path):
        for column in ("attributes) FROM event", "body) FROM log_entry", "observed) FROM stream_version"):
            assert max(self.column(filled, f"SELECT length({column}")) < len(entry(1).body) / 4

    async def test_a_page_of_the_log_is_limited_by_its_whole_entries(self, filled: Path):
        async with self.opened(filled) as store:
            page = await store.read_log(have=NOTHING, after=0, bytes_max=3 * len(entry(1).body) + 20)
        assert (page.entries, page.complete) == ([entry(1), entry(2), entry(3)], False)

    async def test_an_entry_that_arrives_again_is_compared_with_its_whole_version(self, filled: Path):
        async with self.opened(filled) as store:
            await store.receive([entry(10)])
            with pytest.raises(ForkedLogError):
                await store.receive([entry(10, lead=1)])

    @pytest.mark.parametrize("seed", range(3))
    async def test_two_open_stores_do_what_one_in_memory_does(self, tmp_path: Path, monkeypatch, seed: int):
        """Writers have observed anything, also less than the base, and events that the journal lacks."""
        monkeypatch.setattr(stream_versions, "LONG", 2)
        monkeypatch.setattr(bases, "BASES_CACHED_MAX", 2)
        monkeypatch.setattr(bases, "CACHED_BYTES_MAX", 4_000 * seed)
        dice, model = Random(seed), MemoryStore()
        known = {f"pod-{number}": 3 for number in range(40)}
        async with self.opened(tmp_path) as first, self.opened(tmp_path) as second:
            for store in (model, first):
                await store.use_log("berlin~1")
            for number in range(60):
                known[f"pod-{dice.randrange(50)}"] = dice.randrange(1, 9)
                observed = dict(dice.sample(sorted(known.items()), len(known) - dice.choice([0, 0, 1, 2, 39])))
                writing = Writing(f"till-{dice.randrange(6)}", b"token", frozenset(), observed, dice.random() < 0.3)
                payloads = [b"\x01"] * dice.choice([1, 1, 3])
                request = append_of(dice.choice("ab"), *payloads, kind="replicated", event_id=f"id-{number % 50}")
                reply = await dice.choice([first, first, second]).append_replicated(request, writing)
                assert reply == await model.append_replicated(request, writing)
        async with self.opened(tmp_path) as store:
            everything = (await model.read_all(Selection(), after=0, limit=999)).records
            assert (await store.read_all(Selection(), after=0, limit=999)).records == everything
            assert (await store.read_backwards(Selection(), before=999, limit=999)).records == everything[::-1]
            page = await store.read_stream("a", after=2, limit=20)
            assert page.records == (await model.read_stream("a", after=2, limit=20)).records
            changes = [[*each.changes] for each in await whole_log(store)]
            assert changes == [[*each.changes] for each in await whole_log(model)]
        assert 2 < len(self.column(tmp_path, self.BASES)) < 50
        self.check_damages(tmp_path, 0)

    async def test_the_entries_of_another_process_reach_the_tail_whole(self, tmp_path: Path):
        async with self.opened(tmp_path) as writer, self.opened(tmp_path) as store:
            await writer.receive([entry(1), entry(2)])
            await store.receive([entry(3)])
            assert await whole_log(store) == [entry(1), entry(2), entry(3)]

    @pytest.mark.parametrize(
        ("rows", "entries", "first_base"), [(39, 0, 1), (1, 40, 1), (15, 40, 9), (16, 40, 17), (39, 8, 1), (39, 12, 9)]
    )
    async def test_a_base_stays_while_a_row_or_an_entry_may_name_it(self, filled, rows, entries, first_base):
        async with self.opened(filled) as store:
            await self.archive(store, rows, entries)
            assert (await store.remembered()).keys() <= {ARCHIVED_FACT}
        assert self.column(filled, self.BASES)[0] == first_base
        self.check_damages(filled, 0)

    async def test_a_base_stays_while_a_former_writer_names_it(self, tmp_path: Path):
        ahead = {f"pod-{each:03}": 99 for each in range(LONG)}
        async with self.opened(tmp_path) as store:
            await store.append_replicated(append_of("s", kind="replicated"), writing_of("oslo", ahead))
            for number in range(1, 21):
                await store.receive([entry(number)])
            await self.archive(store, 20, 21)
        assert self.column(tmp_path, self.BASES) == [1, 18]
        async with self.opened(tmp_path) as store:
            reply = await store.append_replicated(append_of("s", kind="replicated"), following("paris"))
        assert reply.records[0].version.items() >= ahead.items()

    @pytest.mark.parametrize("harm", ["DAMAGE", "LOSS"])
    async def test_a_damaged_base_hides_only_its_own_events(self, filled: Path, harm: str):
        self.column(filled, getattr(self, harm).format(9))
        self.check_damages(filled, 16)  # eight rows and eight entries
        async with self.opened(filled) as store:
            for read in (lambda after: store.read_stream("s", after=after, limit=COUNT), _reading_all(store)):
                assert len((await read(0)).records) == 8
                with pytest.raises(CorruptRecordError, match=r"position 12: the version .* at position 9 is damaged"):
                    await read(11)
                assert len((await read(16)).records) == 24
            with pytest.raises(CorruptRecordError, match="entry 9 of log 'rome~1'"):
                await whole_log(store)

    async def test_only_the_write_that_needs_a_damaged_base_is_refused(self, filled: Path):
        self.column(filled, self.LOSS.format(33))
        request = append_of("s", kind="replicated")

        async def refused(write, *arguments) -> None:
            with pytest.raises(CorruptRecordError, match="at position 33 is damaged or missing"):
                await write(*arguments)

        async with self.opened(filled) as store:
            await store.use_log("berlin~1")
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(refused, store.append_replicated, request, following("berlin"))
                mixed = [ReplicatedAppend(request, following("berlin"))]
                tasks.start_soon(refused, store.append_mixed, "berlin~1", [operations()], mixed)
                tasks.start_soon(store.append, append_of("plain"))
            await store.receive([entry(COUNT + 1)])
            assert store.vector.to_dict() == {"rome~1": COUNT + 1}
            await store.append_replicated(request, following("berlin"))  # the writer's row has a new base
        assert self.column(filled, "SELECT count(*) FROM event") == [COUNT + 3]


def _reading_all(store):
    return lambda after: store.read_all(Selection(), after=after, limit=COUNT)
