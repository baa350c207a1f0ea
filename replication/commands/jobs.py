"""`calliope jobs`: shows the jobs, runs or timers of a journal; starts, repeats or cancels one."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any

import anyio
import click
import msgspec

from calliope.domain.jobs.job import Job
from calliope.domain.jobs.schedule import Once
from calliope.domain.jobs.scheduler import Scheduler
from calliope.domain.jobs.timers import Timers
from calliope.errors import CalliopeError
from calliope.inspection.failing_jobs import failing_jobs
from calliope.inspection.jobs import (
    EndedRun,
    KnownFailure,
    KnownJob,
    KnownTimer,
    failures_of,
    jobs_of,
    latest_runs,
    retry_run,
    run_now,
    timers_of,
)
from calliope.inspection.stalled_jobs import Stall, stalls_of
from calliope.journal import Journal
from replication.commands.journals import chosen, existing, journal_option
from replication.commands.output import Listing, echo, format_option
from replication.commands.own_ids import splits
from replication.complaints import printable


def _instant(_context: click.Context, _option: click.Parameter, text: str | None) -> datetime | None:
    if text is None:
        return None
    with suppress(ValueError):
        if (time := datetime.fromisoformat(text)).tzinfo is not None:
            return time
    raise click.BadParameter(f"expected a time with an offset, such as 2030-01-01T08:00:00+00:00, not {text!r}")


@click.command("jobs")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option(
    "--run",
    "started",
    metavar="SCHEDULER:JOB",
    help="Run this job once more, now. A running scheduler starts it. For a one-time job that has failed: as --retry.",
)
@click.option(
    "--retry", "retried", metavar="SCHEDULER:JOB", help="Repeat this job's last failed run, with its id, task and data."
)
@click.option("--planned", metavar="TIME", callback=_instant, help="With --retry: the failed run that was due then.")
@click.option("--cancel", "cancelled", metavar="SCHEDULER:JOB", help="Start no further runs of this job.")
@click.option("--cancel-timer", "cancelled_timer", metavar="SET:TIMER", help="Cancel this timer.")
@click.option(
    "--show",
    "shown",
    type=click.Choice(["jobs", "runs", "failed", "timers"]),
    default="jobs",
    show_default=True,
    help="List the jobs; all failed runs and the latest successful ones; the failed runs that were not repeated; or"
    " the timers that are set.",
)
@format_option
def show_jobs(
    named: str | None,
    journal: str | None,
    started: str | None,
    form: str,
    shown: str = "jobs",
    retried: str | None = None,
    planned: datetime | None = None,
    cancelled: str | None = None,
    cancelled_timer: str | None = None,
) -> None:
    """List the jobs of JOURNAL that run or will run, each with its next run, or why it makes no progress.

    A job that has failed and will not run again is listed for one day.
    """
    options: dict[str, tuple[str | None, Callable[[str, Journal], Awaitable[None]]]] = {
        "--run": (started, _run),
        "--retry": (retried, partial(_retry, planned)),
        "--cancel": (cancelled, _cancel),
        "--cancel-timer": (cancelled_timer, _cancel_timer),
    }
    changes = {option: partial(change, name) for option, (name, change) in options.items() if name is not None}
    given = [*changes, *([] if shown == "jobs" else [f"--show {shown}"])]
    if len(given) > 1:
        raise click.UsageError(f"{given[0]} cannot be combined with {given[1]}.")
    if planned is not None and retried is None:
        raise click.UsageError("--planned needs --retry.")
    opened = existing(chosen(named, journal), read_only=not changes)
    anyio.run(_within, opened, next(iter(changes.values()), partial(_show, shown, form)))


async def _within(opened: Journal, action: Callable[[Journal], Awaitable[None]]) -> None:
    async with opened as journal:
        await action(journal)


async def _show(shown: str, form: str, journal: Journal) -> None:
    encode = msgspec.json.encode
    if shown == "jobs":
        jobs = [*await jobs_of(journal, complete=True), *await _ended_in_failure(journal)]
        stalls = {(each.scheduler, each.job_id): each for each in await stalls_of(journal, jobs)}
        rows = [(each, stalls.get((each.scheduler, each.job.job_id))) for each in jobs]
        Listing("job", ("job", "task", "state"), _cells, _as_json, form).show(rows)
    elif shown == "runs":
        runs = await latest_runs(journal, all_failures=True)
        Listing("run", ("job", "ended", "outcome"), _run_cells, encode, form).show(runs)
    elif shown == "failed":
        failures = await failures_of(journal)
        Listing("failed run", ("job", "planned", "error"), _failure_cells, encode, form).show(failures)
    else:
        Listing("timer", ("timer", "time"), _timer_cells, encode, form).show(await timers_of(journal, complete=True))


async def _ended_in_failure(journal: Journal) -> list[KnownJob]:
    """Return the jobs that `calliope lag` counts as failed, and that will not run again."""
    return [
        KnownJob(run.scheduler, job)
        for run in await failing_jobs(journal)
        if (job := await Scheduler(journal, run.scheduler).job(run.job_id)) is not None and not job.is_open
    ]


async def _run(name: str, journal: Journal) -> None:
    scheduler, job = await _job_named(name, journal)
    if not job.is_open and isinstance(job.schedule, Once):
        # Under a new id, a failed run would repeat the writes that it had finished.
        with suppress(LookupError):
            _report_retry(name, await retry_run(journal, scheduler, job.job_id, job.since))
            return
    job_id = await run_now(journal, scheduler, job.job_id, datetime.now(UTC))
    echo(f"{printable(name)} will run now, as job {printable(job_id)}")


async def _retry(planned: datetime | None, name: str, journal: Journal) -> None:
    scheduler, job = await _job_named(name, journal)
    try:
        planned = await retry_run(journal, scheduler, job.job_id, planned)
    except LookupError as error:
        raise CalliopeError(f"{error}; `calliope jobs --show failed` lists them") from None
    _report_retry(name, planned)


def _report_retry(name: str, planned: datetime) -> None:
    echo(f"{printable(name)} will repeat its run of {planned.isoformat()} now")


async def _cancel(name: str, journal: Journal) -> None:
    scheduler, job = await _job_named(name, journal)
    if not job.is_open:
        raise CalliopeError(f"job {name!r} has already ended; nothing was cancelled")
    await Scheduler(journal, scheduler).cancel(job.job_id)
    running = "" if job.running is None else "; its run under way continues, but will not begin again"
    echo(f"{printable(name)} is cancelled{running}")


async def _cancel_timer(name: str, journal: Journal) -> None:
    for timers, timer_id in splits("timer", name):
        if await Timers(journal, timers).cancel(timer_id):
            echo(f"{printable(name)} is cancelled")
            return
    raise CalliopeError(f"there is no timer {name!r} that is set; `calliope jobs --show timers` lists them")


async def _job_named(name: str, journal: Journal) -> tuple[str, Job]:
    for scheduler, job_id in splits("job", name):
        if (job := await Scheduler(journal, scheduler).job(job_id)) is not None:
            return scheduler, job
    raise CalliopeError(f"there is no job {name!r}; `calliope jobs` lists them")


def _cells(row: tuple[KnownJob, Stall | None]) -> list[str]:
    known, stall = row
    job = known.job
    if stall is not None:
        last = "" if stall.error is None else f", the last with {printable(stall.error)}"
        state = f"{stall.state}{last}; due {stall.since.isoformat()}"
    elif job.running is not None:
        state = f"runs since {job.running.isoformat()}"
    elif not job.is_open:
        state = "will not run again"
    elif job.problem is not None:
        state = f"does not run: {job.problem}"
    else:
        state = f"next {job.next_run.isoformat() if job.next_run else '-'}"
    failed = [f"{job.failed} failed, the last with {printable(job.error or '')}"] if job.failed else []
    return [f"{printable(known.scheduler)}:{printable(job.job_id)}", printable(job.task), state, *failed]


def _run_cells(run: EndedRun) -> list[str]:
    outcome = "succeeded" if run.error is None else f"failed with {printable(run.error)}"
    return [f"{printable(run.scheduler)}:{printable(run.job_id)}", run.ended.isoformat(), outcome]


def _failure_cells(run: KnownFailure) -> list[str]:
    return [f"{printable(run.scheduler)}:{printable(run.job_id)}", run.planned.isoformat(), printable(run.error)]


def _timer_cells(timer: KnownTimer) -> list[str]:
    return [f"{printable(timer.name)}:{printable(timer.timer_id)}", f"due {timer.due.isoformat()}"]


def _as_json(row: tuple[KnownJob, Stall | None]) -> str:
    known, stall = row
    job = known.job
    shown: dict[str, Any] = {
        "scheduler": known.scheduler,
        "job_id": job.job_id,
        "task": job.task,
        "next_run": job.next_run,
        "running": job.running,
        "succeeded": job.succeeded,
        "failed": job.failed,
        "error": job.error,
        "problem": job.problem,
        "stall": stall,
    }
    return msgspec.json.encode(shown).decode()
