from collections import deque
from random import Random

import anyio
import pytest

from calliope.errors import JournalClosedError
from calliope.stores import tail as tail_module
from calliope.stores.record import NO_ATTRIBUTES, Attributes, Selection, StoredRecord, StoredType
from calliope.stores.tail import Tail

EVERYTHING = Selection()


def record(position: int, stream_id: str = "a", *, payload: bytes = b"", tags: tuple[str, ...] = ()) -> StoredRecord:
    attributes = Attributes(None, tags) if tags else NO_ATTRIBUTES
    return StoredRecord(position, stream_id, position, StoredType("event", 1), 0, payload, attributes)


def positions(records: list[StoredRecord]) -> list[int]:
    return [record.position for record in records]


@pytest.fixture
def tail() -> Tail:
    """A tail that starts after position 10, with three commits."""
    tail = Tail(10)
    tail.publish([record(11, "a"), record(12, "b")])
    tail.publish([record(13, "a")])
    tail.publish([record(14, "c"), record(15, "a", tags=("red",))])
    return tail


def test_a_tail_gives_what_follows_a_position(tail: Tail) -> None:
    assert tail.position == 15
    assert positions(tail.after(10, EVERYTHING)) == [11, 12, 13, 14, 15]
    assert positions(tail.after(11, EVERYTHING)) == [12, 13, 14, 15]
    assert positions(tail.after(13, EVERYTHING)) == [14, 15]
    assert tail.after(15, EVERYTHING) == []


def test_a_tail_gives_only_what_is_selected(tail: Tail) -> None:
    assert positions(tail.after(10, Selection(stream_id="a"))) == [11, 13, 15]
    assert positions(tail.after(11, Selection(stream_id="a"))) == [13, 15]
    assert positions(tail.after(10, Selection(tags=frozenset({"red"})))) == [15]
    assert positions(tail.after(10, Selection(prefix="c"))) == [14]
    assert tail.after(10, Selection(stream_id="z")) == []


def test_a_tail_covers_what_came_since_it_began(tail: Tail) -> None:
    assert not tail.covers(9)
    assert tail.covers(10)
    assert tail.covers(99)


def test_publishing_nothing_changes_nothing(tail: Tail) -> None:
    tail.publish([])
    assert tail.position == 15


@pytest.mark.parametrize("bound", ["records", "bytes"])
def test_a_tail_forgets_its_oldest_records_and_says_what_it_still_covers(
    monkeypatch: pytest.MonkeyPatch, bound: str
) -> None:
    monkeypatch.setattr(tail_module, "TAIL_RECORDS_MAX", 5 if bound == "records" else 10**9)
    monkeypatch.setattr(tail_module, "TAIL_BYTES_MAX", 50 if bound == "bytes" else 10**9)
    tail = Tail()
    for position in range(1, 101, 2):
        tail.publish([record(position, payload=bytes(10)), record(position + 1, payload=bytes(10))])
        start = next(start for start in range(position + 2) if tail.covers(start))
        assert positions(tail.after(start, EVERYTHING)) == list(range(start + 1, position + 2))
        assert len(tail.after(start, EVERYTHING)) <= 5
    assert positions(tail.after(96, EVERYTHING)) == [97, 98, 99, 100]


def test_a_commit_beyond_the_bound_is_not_kept_at_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tail_module, "TAIL_RECORDS_MAX", 5)
    tail = Tail()
    tail.publish([record(position) for position in range(1, 7)])
    assert tail.position == 6
    assert not tail.covers(5)
    assert tail.covers(6)


def test_after_a_jump_nothing_before_it_is_covered(tail: Tail) -> None:
    tail.reset(100)
    assert tail.position == 100
    assert not tail.covers(99)
    tail.publish([record(101)])
    assert positions(tail.after(100, EVERYTHING)) == [101]


class Waiters:
    """Tasks that wait, and the names of those that were woken."""

    def __init__(self, tail: Tail) -> None:
        self._tail = tail
        self.woken: list[str] = []

    async def wait(self, name: str, stream_id: str | None) -> None:
        await self._tail.wait(stream_id)
        self.woken.append(name)


@pytest.mark.anyio
async def test_a_publication_wakes_the_readers_of_its_streams(tail: Tail) -> None:
    waiters = Waiters(tail)
    async with anyio.create_task_group() as tasks:
        for name, stream_id in {"a1": "a", "a2": "a", "b": "b", "all": None}.items():
            tasks.start_soon(waiters.wait, name, stream_id)
        await anyio.wait_all_tasks_blocked()
        assert tail.awaited
        tail.publish([record(16, "a")])
        await anyio.wait_all_tasks_blocked()
        assert sorted(waiters.woken) == ["a1", "a2", "all"]
        tail.publish([record(17, "b")])
    assert sorted(waiters.woken) == ["a1", "a2", "all", "b"]
    assert not tail.awaited


@pytest.mark.anyio
async def test_a_jump_wakes_all_readers(tail: Tail) -> None:
    waiters = Waiters(tail)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(waiters.wait, "a", "a")
        tasks.start_soon(waiters.wait, "all", None)
        await anyio.wait_all_tasks_blocked()
        tail.reset(100)
    assert sorted(waiters.woken) == ["a", "all"]


@pytest.mark.anyio
async def test_closing_wakes_all_readers_and_rejects_further_waits(tail: Tail) -> None:
    waiters = Waiters(tail)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(waiters.wait, "a", "a")
        tasks.start_soon(waiters.wait, "all", None)
        await anyio.wait_all_tasks_blocked()
        tail.close()
    assert sorted(waiters.woken) == ["a", "all"]
    with pytest.raises(JournalClosedError):
        await tail.wait("a")


@pytest.mark.anyio
async def test_a_cancelled_wait_leaves_nothing_behind_and_does_not_affect_others(tail: Tail) -> None:
    waiters = Waiters(tail)
    async with anyio.create_task_group() as tasks:
        async with anyio.create_task_group() as cancelled:
            for number in range(100):
                cancelled.start_soon(waiters.wait, f"cancelled {number}", f"stream-{number % 50}")
            tasks.start_soon(waiters.wait, "patient", "stream-7")
            await anyio.wait_all_tasks_blocked()
            cancelled.cancel_scope.cancel()
        assert tail.awaited
        tail.publish([record(16, "stream-7")])
    assert waiters.woken == ["patient"]
    assert not tail.awaited


@pytest.mark.parametrize(
    ("metadata", "is_kept"), [({"lists": [[]] * 60_000}, False), ({"text": "a" * 60_000}, True)], ids=["lists", "text"]
)
def test_a_tail_counts_the_memory_that_metadata_take(metadata: dict[str, object], is_kept: bool) -> None:
    tail = Tail()
    for position in range(1, 11):
        attributes = Attributes(None, (), metadata)
        tail.publish([StoredRecord(position, "a", position, StoredType("event", 1), 0, b"", attributes)])
    assert tail.covers(9)
    assert tail.covers(0) == is_kept


@pytest.mark.parametrize("seed", range(10))
def test_the_records_of_a_stream_are_right_while_the_tail_forgets_and_goes_back(monkeypatch, seed):
    monkeypatch.setattr(tail_module, "TAIL_RECORDS_MAX", 12)
    random, tail, stored = Random(seed), Tail(), []
    for _ in range(300):
        if random.random() < 0.05:
            del stored[random.randint(0, len(stored)) :]
            tail.reset(len(stored))
        commit = [record(len(stored) + 1 + n, random.choice("abc")) for n in range(random.choice([1, 1, 2, 5, 13]))]
        stored += commit
        tail.publish(commit)
        after, stream_id = max(0, len(stored) - random.randint(0, 12)), random.choice("abc")
        if tail.covers(after):
            expected = [each for each in stored[after:] if each.stream_id == stream_id]
            assert tail.after(after, Selection(stream_id)) == expected
        assert all(tail._by_stream.values())
        assert sum(map(len, tail._by_stream.values())) <= 12


def test_a_reader_of_one_stream_does_not_walk_the_commits_of_others():
    class Counting(deque):
        steps = 0

        def __reversed__(self):
            for batch in super().__reversed__():
                self.steps += 1
                yield batch

    tail = Tail()
    tail._batches = Counting()
    for position in range(1, 501):
        tail.publish([record(position, f"order-{position}")])
        assert positions(tail.after(0, Selection(f"order-{position}"))) == [position]
    assert 0 < tail._batches.steps <= 2 * 500
