"""Decisions that read the same events take turns; others do not wait."""

from contextlib import asynccontextmanager
from dataclasses import dataclass

import anyio
import pytest

from calliope import Journal, Query, event
from calliope.domain import Decider, Decisions

pytestmark = pytest.mark.anyio


@event("crowds.sold", tags="{labels}")
@dataclass(frozen=True)
class Sold:
    fan: int
    labels: tuple[str, ...]


@dataclass
class Priced:
    cents: int


class Hall:
    """Each purchase has a `Decisions` of its own. Writes wait for `opened`."""

    def __init__(self, journal, tasks, monkeypatch):
        self.journal, self.tasks, self.decided, self.opened = journal, tasks, [], anyio.Event()
        append = journal.store.append_jointly

        async def held(request):
            await self.opened.wait()
            return await append(request)

        monkeypatch.setattr(journal.store, "append_jointly", held)

    async def buy(self, fan, queries, labels):
        def decide(*_):
            self.decided.append(fan)
            return Sold(fan, tuple(labels))

        decider = Decider(0, decide, lambda count, _: count + 1)
        await Decisions(self.journal, decider, Sold, reads=lambda _: queries, stream=str).execute(fan)

    async def arrives(self, fan, queries, labels):
        scope = anyio.CancelScope()

        async def run():
            with scope:
                await self.buy(fan, queries, labels)

        self.tasks.start_soon(run)
        await anyio.wait_all_tasks_blocked()
        return scope


@asynccontextmanager
async def hall_with(monkeypatch):
    async with Journal.open("memory://") as journal, anyio.create_task_group() as tasks:
        hall = Hall(journal, tasks, monkeypatch)
        yield hall
        hall.opened.set()


def each_of(tags):
    return [Query(tags=tag, types=Sold) for tag in tags]


@pytest.mark.slow
@pytest.mark.parametrize(
    "reads",
    [
        [each_of("a")],
        [each_of("ab"), each_of("ba"), each_of("ca")],
        [[Query(tags=["a", "b"])], each_of("a")],
        [[Query(types=Sold)]],
        [[Query()]],
    ],
)
async def test_each_of_a_crowd_is_decided_once_in_the_order_of_arrival(monkeypatch, reads):
    async with hall_with(monkeypatch) as hall:
        for fan in range(12):
            await hall.arrives(fan, reads[fan % len(reads)], "abc")
    assert hall.decided == list(range(12))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reads", "labels"),
    [
        (each_of, ""),
        (lambda own: [Query(tags=["t", own])], "t"),
        (lambda own: [*each_of(own), Query(tags="price")], ""),
        (lambda own: [*each_of(own), Query(types=Priced)], ""),
    ],
)
async def test_decisions_that_cannot_conflict_write_at_the_same_time(monkeypatch, reads, labels):
    async with hall_with(monkeypatch) as hall:
        for fan, own in enumerate("abc"):
            await hall.arrives(fan, reads(own), own + labels)
        assert hall.decided == [0, 1, 2]


@pytest.mark.slow
@pytest.mark.parametrize(("cancelled", "decided"), [(0, [0, 1, 2]), (1, [0, 2]), (2, [0, 1])])
async def test_a_cancelled_decision_leaves_its_lines(monkeypatch, cancelled, decided):
    async with hall_with(monkeypatch) as hall:
        scopes = [await hall.arrives(fan, each_of(tags), "ab") for fan, tags in enumerate(["ab", "ba", "b"])]
        scopes[cancelled].cancel()
        await anyio.wait_all_tasks_blocked()
    assert hall.decided == decided


async def test_a_decision_inside_another_does_not_wait_for_it(monkeypatch):
    async with hall_with(monkeypatch) as hall:
        hall.opened.set()
        read, rivals = hall.journal.read, [1]

        async def then_rival(*queries, **options):
            seen = await read(*queries, **options)
            if rivals:
                await hall.buy(rivals.pop(), each_of("a"), "a")
            return seen

        monkeypatch.setattr(hall.journal, "read", then_rival)
        await hall.buy(0, each_of("a"), "a")
    assert hall.decided == [1, 0, 0]
