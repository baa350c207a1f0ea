"""The CPU time of a strict `check_application`, for a box office with records, an aggregate and timers."""

import time
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from types import SimpleNamespace
from typing import Annotated

from hypothesis import strategies as st

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Contender, Table, Unit, compare
from calliope.domain import Decider, InMemory, Projection, Rejection, Repository, Timers, all_stand
from crdts import PNCounter
from replication.records import Records
from replication.testing import check_application

CPU_SECONDS = Unit("s of CPU", lower_is_better=True)


@dataclass
class Show:
    sold: Annotated[int, PNCounter] = 0


@dataclass(frozen=True)
class Reserved:
    seat: int


def _decide(command: Reserved, seats: tuple[int, ...]) -> Reserved:
    if command.seat in seats:
        raise Rejection("the seat is taken")
    return command


def _if_free(seats, change):
    return [event for event in change.events if event.seat not in seats]


HALL = Decider((), _decide, lambda seats, event: (*seats, event.seat))


@asynccontextmanager
async def _open_till(policy, node, folder):
    halls = Repository(node.journal, HALL, Reserved, replica_id=node.replica_id, conflict_policy=policy)
    view, timers = InMemory(list), Timers(node.journal, "reminders")
    seats = Projection("seats", node.journal, view, accepted_by=halls)
    seats.on(Reserved)(lambda record, rows: rows.append(record.data.seat))
    async with Records.open(node, folder / "index") as records, timers.running(), seats.running():
        yield SimpleNamespace(halls=halls, view=view, timers=timers, shows=await records.collection("shows", Show))


async def _create_show(till):
    await till.shows.insert(Show(), id="show")


async def _sell(till, seat):
    await till.halls.execute("hall", Reserved(seat))
    async with till.shows.edit("show") as show:
        show.sold += 1
    await till.timers.set(str(seat), after=timedelta(hours=1))


async def _add_show(till):
    await till.shows.insert(Show())


async def _list_shows(till):
    return len(await till.shows.find())


async def _list_seats(till):
    return (await till.halls.load("hall")).state


async def _remind(till, seat):
    await till.timers.set(str(seat), after=timedelta(hours=2))


async def _invariant(till, calls):
    seats = (await till.halls.load("hall")).state
    assert len(set(seats)) == len(seats), "a seat is sold twice"
    assert sorted(till.view.view) == sorted(seats)
    sales = [call for call in calls if call.action == "_sell"]
    assert sum(not call.is_interrupted for call in sales) <= (await till.shows.get("show")).sold <= len(sales)


def _check(policy, stories: int, steps: int | None = None) -> None:
    seat = {"seat": st.integers(0, 5)}
    actions = {_sell: seat, _remind: seat, _add_show: {}, _list_shows: {}, _list_seats: {}}
    open_till = partial(_open_till, policy)
    check_application(
        open_till, actions, _invariant, prepare=_create_show, strict=True, max_examples=stories, max_steps=steps, seed=1
    )


def passing(setting: Setting) -> Table:
    def measure() -> float:
        began = time.process_time()
        _check(_if_free, setting.count(20))
        return time.process_time() - began

    title = f"Checking a correct application: {setting.count(20)} stories on three nodes"
    return compare(setting, title, CPU_SECONDS, [Contender("check_application", measure, bound=20)])


def failing(setting: Setting) -> Table:
    def measure() -> float:
        began = time.process_time()
        try:
            _check(all_stand, 20, setting.count(88, least=24))
        except AssertionError as story:
            if "a seat is sold twice" in str(story):
                return time.process_time() - began
            raise
        raise RuntimeError("the check has missed the seat that is sold twice")

    title = "Finding a seat that is sold twice, and shortening its story"
    return compare(setting, title, CPU_SECONDS, [Contender("check_application", measure, bound=20)])


BENCHMARKS = (passing, failing)
