"""Whatever error parks an event, the program continues; and each decision about a parked event takes effect."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    InMemory,
    ParkedEvents,
    Process,
    ProcessManager,
    Projection,
    ProjectionParkedError,
    Receptor,
    Rejection,
    Send,
)
from calliope.domain.jobs.events import JobFailed
from calliope.domain.jobs.schedule import Once
from calliope.domain.processes.events import CommandRejected
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.parked import Parked
from calliope.domain.reacting.parked_events import EventParked
from calliope.domain.reacting.stop import Stop
from calliope.domain.receptors.events import ReceptorRejected
from calliope.limits import PAYLOAD_BYTES_MAX
from tests.unit.domain.scheduling import START, World

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

HANGING_SECONDS = 120


@dataclass
class Uploaded:
    name: str


class MuteError(Exception):
    def __str__(self) -> str:
        raise AttributeError("the error has no text")


AWKWARD_ERRORS = pytest.mark.parametrize(
    ("make_error", "beginning"),
    [
        pytest.param(lambda: ValueError("x" * PAYLOAD_BYTES_MAX), "ValueError: xxx", id="long"),
        pytest.param(lambda: ValueError("no file caf\udce9"), "ValueError: no file caf\\udce9", id="not-unicode"),
        pytest.param(MuteError, "MuteError: ", id="no-text"),
    ],
)


@pytest.fixture(autouse=True)
def _without_logs(caplog: pytest.LogCaptureFixture) -> None:
    """Capture no logs: a parallel worker of pytest ends when it must report a text that is not UTF-8."""
    caplog.set_level(logging.CRITICAL, "calliope")


def follower_of(kind: str, journal: Journal, error: Exception, *, fails_in: str) -> Any:
    """Return a process manager or a receptor that raises an error in `react` or in `deliver`."""

    def react(*arguments: object) -> Send:
        if fails_in == "react":
            raise error
        return Send(Uploaded("a"), to="archive")

    async def deliver(stream_id: str, command: object, /, *, command_id: str) -> None:
        raise error

    options: Any = {"events": Uploaded, "commands": Uploaded, "deliver": deliver, "attempts": 1}
    if kind == "receptor":
        return Receptor(journal, "uploads", react, **options)
    return ProcessManager(journal, "uploads", Process(0, lambda record: "1", react, lambda state, _: state), **options)


async def first(journal: Journal, event_class: type) -> Any:
    with anyio.fail_after(HANGING_SECONDS):
        return (await journal.live_records(types=event_class, event_type=event_class).run_first()).data


@AWKWARD_ERRORS
@pytest.mark.parametrize("fails_in", ["react", "deliver"])
@pytest.mark.parametrize("kind", ["process", "receptor"])
async def test_an_error_whose_text_cannot_be_stored_parks_its_event(
    memory_journal: Journal, kind: str, fails_in: str, make_error: Callable[[], Exception], beginning: str
) -> None:
    await memory_journal.event_stream("uploads", Uploaded).persist(Uploaded("a"))
    async with follower_of(kind, memory_journal, make_error(), fails_in=fails_in).running():
        assert (await first(memory_journal, EventParked)).error.startswith(beginning)


@AWKWARD_ERRORS
async def test_such_an_error_parks_a_projection(
    memory_journal: Journal, make_error: Callable[[], Exception], beginning: str
) -> None:
    def handle(record: object, view: object) -> None:
        raise make_error()

    await memory_journal.event_stream("uploads", Uploaded).persist(Uploaded("a"))
    projection = Projection("uploads", memory_journal, InMemory(list), attempts=1)
    projection.on(Uploaded)(handle)
    with pytest.raises(ProjectionParkedError):
        await projection.catch_up()
    (parked,) = await ParkedEvents(memory_journal).all()
    assert parked.error.startswith(beginning)


@AWKWARD_ERRORS
async def test_such_an_error_fails_only_its_job(
    anyio_backend: str, make_error: Callable[[], Exception], beginning: str
) -> None:
    world = World()
    world.failures.append(make_error())
    async with world.journal, world.scheduler(attempts=1).running():
        await world.scheduler().schedule("report", "work", Once(START))
        assert (await first(world.journal, JobFailed)).error.startswith(beginning)


@pytest.mark.parametrize(("kind", "recorded"), [("process", CommandRejected), ("receptor", ReceptorRejected)])
async def test_a_rejection_whose_reasons_cannot_be_stored_is_recorded(
    memory_journal: Journal, kind: str, recorded: type
) -> None:
    rejection = Rejection("no file caf\udce9", *["x" * 1_000] * 1_000)
    await memory_journal.event_stream("uploads", Uploaded).persist(Uploaded("a"))
    async with follower_of(kind, memory_journal, rejection, fails_in="deliver").running():
        assert (await first(memory_journal, recorded)).reasons[:2] == ("no file caf\\udce9", "x" * 1_000)


async def logs_with_parked(journal: Journal, *positions: int) -> tuple[FollowerLog, FollowerLog]:
    """Return the log of a follower, and the same log as an operator opens it."""
    log = FollowerLog(journal, "receptor", "uploads")
    for position in positions:
        await log.record_parked(Parked(position, "Uploaded", "uploads", "KeyError", 1))
    return log, FollowerLog(journal, "receptor", "uploads")


async def test_a_retry_that_is_requested_during_another_one_is_carried_out(memory_journal: Journal) -> None:
    log, operator = await logs_with_parked(memory_journal, 1, 2)
    stop = Stop()

    async def retry(parked: Parked) -> None:
        if parked.position == 1:
            await operator.retry(2)
        await log.recover(parked.position)
        if not log.parked:
            stop.request()

    await operator.retry(1)
    with anyio.fail_after(HANGING_SECONDS):
        await log.run_decisions(stop, retry)


async def test_an_event_that_is_skipped_while_it_waits_for_its_retry_is_not_retried(memory_journal: Journal) -> None:
    log, operator = await logs_with_parked(memory_journal, 1, 2, 3)
    stop, retried = Stop(), []

    async def retry(parked: Parked) -> None:
        retried.append(parked.position)
        if parked.position == 1:
            await operator.skip(2)
        await log.recover(parked.position)
        if parked.position == 3:
            stop.request()

    for position in (1, 2, 3):
        await operator.retry(position)
    with anyio.fail_after(HANGING_SECONDS):
        await log.run_decisions(stop, retry)
    assert retried == [1, 3]


async def test_a_skip_that_is_requested_during_another_one_is_carried_out(memory_journal: Journal) -> None:
    log, operator = await logs_with_parked(memory_journal, 1, 2)
    stop, skipped = Stop(), []

    async def skip(parked: Parked) -> None:
        skipped.append(parked.position)
        if len(skipped) == 1:
            await operator.skip(2)
        await log.recover(parked.position)
        stop.request()

    await operator.skip(1)
    await log.run_decisions(stop, skip, skip)
    assert skipped == [1, 2]
