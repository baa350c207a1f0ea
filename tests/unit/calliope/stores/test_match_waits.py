"""A live reader with tags, types or a prefix sleeps through other commits, and still gets each of its records once."""

from random import Random

import anyio
import pytest

from calliope.errors import JournalClosedError
from calliope.runtime.prefixes import PrefixIndex
from calliope.stores import tail as tail_module
from calliope.stores.protocol import Page
from calliope.stores.record import Attributes, Selection, StoredRecord, StoredType
from calliope.stores.run import RecordRun
from calliope.stores.tail import Tail
from calliope.streams.cursors import cursor_for
from calliope.streams.reading import LiveInlet

pytestmark = pytest.mark.anyio

RED = Selection(tags=frozenset({"red"}))


class Store:
    """The part of a store that a live reader of a whole journal uses."""

    def __init__(self):
        self.tail, self.records, self.page_count = Tail(), [], 0

    def commit(self, *events, is_published=True):
        """Store events, each a stream id, a type and tags."""
        new = [
            StoredRecord(position, stream_id, position, StoredType(name, 1), 0, b"", Attributes(None, tuple(tags)))
            for position, (stream_id, name, tags) in enumerate(events, len(self.records) + 1)
        ]
        self.records += new
        if is_published:
            self.tail.publish(new)
        else:
            self.tail.reset(len(self.records))

    async def read_all(self, selection, *, after, limit):
        self.page_count += 1
        return Page(RecordRun(selection.among(self.records[after:])), len(self.records), len(self.records))


class Reader:
    """Collects the positions that a live inlet reads, and counts how often it wakes."""

    def __init__(self, store, selection, after=0):
        self.selection, self.after, self.positions, self.read_count = selection, after, [], 0
        self._inlet = LiveInlet(cursor_for(store, selection, after), decoder=None)

    async def run(self):
        while True:
            self.positions += [record.position for record in (await self._inlet._read(1)).records]
            self.read_count += 1


async def start(tasks, *readers):
    for reader in readers:
        tasks.start_soon(reader.run)
    await anyio.wait_all_tasks_blocked()


@pytest.mark.parametrize(
    "selection",
    [
        RED,
        Selection(tags=frozenset({"red", "shop"})),
        Selection(prefix="user/7"),
        Selection(types=frozenset({"Paid", "Refunded"})),
        Selection(prefix="user/", tags=frozenset({"shop"}), types=frozenset({"Paid"})),
    ],
)
async def test_a_reader_sleeps_through_more_other_records_than_the_tail_holds(selection, monkeypatch):
    monkeypatch.setattr(tail_module, "TAIL_RECORDS_MAX", 3)
    store = Store()
    async with anyio.create_task_group() as tasks:
        await start(tasks, reader := Reader(store, selection))
        before = reader.read_count, store.page_count
        for _ in range(10):
            store.commit(("user/8", "Ordered", ["shop"]))
            await anyio.wait_all_tasks_blocked()
        assert (reader.read_count, store.page_count) == before
        store.commit(("user/7", "Paid", ["red", "shop"]))
        await anyio.wait_all_tasks_blocked()
        assert (reader.positions, store.page_count) == ([11], before[1])
        assert store.tail.awaited
        tasks.cancel_scope.cancel()
    assert not store.tail.awaited


async def test_a_woken_reader_gets_no_record_that_was_lost_before_its_turn():
    store = Store()
    async with anyio.create_task_group() as tasks:
        await start(tasks, reader := Reader(store, RED))
        store.commit(("a", "Paid", ["red"]))
        store.records.clear()
        store.tail.go_back(0)
        store.commit(("a", "Paid", []), ("a", "Paid", ["red"]))
        await anyio.wait_all_tasks_blocked()
        assert reader.positions == [2]
        tasks.cancel_scope.cancel()


async def test_a_woken_reader_asks_the_store_for_records_that_may_have_been_deleted_before_its_turn():
    store = Store()
    async with anyio.create_task_group() as tasks:
        await start(tasks, reader := Reader(store, RED))
        page_count = store.page_count
        store.commit(("a", "Paid", ["red"]))
        store.tail.withhold()
        await anyio.wait_all_tasks_blocked()
        assert (reader.positions, store.page_count) == ([1], page_count + 1)
        tasks.cancel_scope.cancel()


async def test_closing_ends_the_wait_with_an_error():
    store = Store()

    async def read():
        with pytest.raises(JournalClosedError):
            await Reader(store, RED).run()

    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(read)
            await anyio.wait_all_tasks_blocked()
            store.tail.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
async def test_readers_get_exactly_their_records_despite_jumps_and_cancellations(seed, monkeypatch):
    monkeypatch.setattr(tail_module, "TAIL_RECORDS_MAX", 6)
    random, store = Random(seed), Store()

    def some(names):
        return frozenset(random.sample(names, random.randrange(3)))

    selections = [Selection(None, random.choice(["", "a", "ab", "b"]), some("XYZ"), some("rgb")) for _ in range(15)]
    readers = [Reader(store, selection, random.choice([0, 0, 20])) for selection in selections * 2]
    for _ in range(12):
        async with anyio.create_task_group() as tasks:
            await start(tasks, *readers)
            for _ in range(random.randrange(1, 8)):
                events = [(random.choice(["a", "ab", "abc", "b"]), random.choice("XYZ"), some("rgb")) for _ in range(3)]
                store.commit(*events[: random.randrange(1, 4)], is_published=random.random() < 0.9)
                if random.random() < 0.5:
                    await anyio.wait_all_tasks_blocked()
            tasks.cancel_scope.cancel()
    async with anyio.create_task_group() as tasks:
        await start(tasks, *readers)
        tasks.cancel_scope.cancel()
    for reader in readers:
        assert reader.positions == [record.position for record in reader.selection.among(store.records[reader.after :])]


def test_an_index_finds_each_reader_of_a_prefix_once():
    index = PrefixIndex()
    for prefix in ["", "a", "ab", "abcd", "b"]:
        index.add(prefix, prefix)
    assert sorted(index.of("ab")) == ["", "a", "ab"]
    index.discard("a", "a")
    index.discard("a", "a")
    assert (sorted(index.of("abcde")), sorted(index.of("b"))) == (["", "ab", "abcd"], ["", "b"])
