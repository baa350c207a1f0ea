"""`/ui/data/…`: what reacts to events, for the web page: parked events, processes, outboxes and jobs."""

from collections import Counter
from datetime import UTC, datetime
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from calliope.domain.jobs.schedule import Cron, Every, Once, Schedule
from calliope.domain.parked import ParkedEvents
from calliope.domain.projections.reports import Disorder
from calliope.domain.reacting.parked import Parked
from calliope.domain.workflows.storage.reading import read_summary
from calliope.inspection.failing_commands import Failure
from calliope.inspection.failing_jobs import failing_jobs
from calliope.inspection.followers import Follower, followers_of, request_rebuild
from calliope.inspection.jobs import (
    JOBS_MAX,
    EndedRun,
    ExtraRuns,
    KnownJob,
    extra_runs_of,
    jobs_of,
    latest_runs,
    run_now,
    timers_of,
)
from calliope.inspection.outboxes import outboxes_of
from calliope.inspection.processes import PROCESSES_MAX, waiting_processes
from calliope.inspection.stalled_jobs import Stall, all_stalls, stalls_of
from calliope.inspection.workflow_standing import Staff
from calliope.runtime.instants import datetime_of
from replication.http_api.access import PAGE
from replication.http_api.answers import RefusedRequestError, answer, refusing
from replication.http_api.bodies import body_of
from replication.http_api.cluster.erasures import unfinished
from replication.http_api.node_key import NODE
from replication.http_api.page import workflow_routes
from replication.http_api.page.reuse import Reused
from replication.http_api.page.settings import FAILING_COMMANDS, JOURNAL, LAG_SEARCH, SETTINGS, check_changes_allowed
from replication.http_api.plain_values import as_json
from replication.http_api.rights import MANAGE, READ_ALL, RIGHTS, needs

PARKED_MAX = 50
"""How many parked events of one follower are sent. One fault can park thousands, each with its traceback."""

STALLS_MAX = 50
"""How many jobs without progress are sent for one scheduler."""

STALLS = web.AppKey("stalls", Reused[list[Stall]])

routes = web.RouteTableDef()


class Decision(msgspec.Struct, forbid_unknown_fields=True):
    """What to do with a parked event.

    Attributes:
        follower: what parked it, as its kind and name, such as "projection:sales".
        position: the position of the event.
        skip: whether to leave the event out for ever, or to handle it again.
    """

    follower: str
    position: int
    skip: bool


class RebuildRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The name of a projection whose view should be rebuilt."""

    projection: str


class RunRequest(msgspec.Struct, forbid_unknown_fields=True):
    """A job to run now.

    Attributes:
        scheduler: the name of its scheduler.
        job_id: the job.
    """

    scheduler: str
    job_id: str


@routes.get(f"{PAGE}/data/followers")
@needs(READ_ALL)
async def show_followers(request: web.Request) -> web.Response:
    """List what reacts to events, with the events that could not be handled and the unfinished erasures."""
    journal = request.app[JOURNAL]
    found = await followers_of(journal, request.app[LAG_SEARCH])
    failures = await request.app[FAILING_COMMANDS].added_to([parked for each in found for parked in each.parked])
    failed_runs = await failing_jobs(journal)
    schedulers = [each.name for each in found if each.kind == "job"]
    stalls = await request.app[STALLS].answer("", partial(all_stalls, journal, schedulers))
    followers = [_follower_as_json(each, failures, failed_runs) | _stalls_as_json(each, stalls) for each in found]
    for follower in followers:
        if follower["kind"] == "workflow":
            follower.update(await _workflows_as_json(request, follower["name"], follower["parked"], failures))
    now = datetime_of(journal.now()).isoformat()  # the clock of the browser may be wrong
    erasures = msgspec.to_builtins(await unfinished(journal, request.app.get(NODE)))
    return answer({"head": await journal.head(), "now": now, "followers": followers, "erasures": erasures})


@routes.post(f"{PAGE}/data/parked")
@needs(MANAGE)
async def decide(request: web.Request) -> web.Response:
    """Have a parked event handled again, or skip it for ever."""
    check_changes_allowed(request)
    asked = await body_of(request, Decision)
    events = ParkedEvents(request.app[JOURNAL])
    for parked in await events.all():
        if (parked.follower, parked.position) == (asked.follower, asked.position):
            try:
                await (events.skip(parked) if asked.skip else events.retry(parked))
            except ValueError as error:  # a worker is trying it again, or has just handled it
                raise RefusedRequestError(409, str(error)) from None
            return answer({"parked": [_parked_as_json(each) for each in (await events.all())[:PARKED_MAX]]})
    raise RefusedRequestError(409, f"{asked.follower} has no parked event at position {asked.position}")


@routes.post(f"{PAGE}/data/rebuilds")
@needs(MANAGE)
async def rebuild(request: web.Request) -> web.Response:
    """Ask the program that runs a projection to rebuild its view."""
    check_changes_allowed(request)
    asked = await body_of(request, RebuildRequest)
    try:
        return answer({"request": await request_rebuild(request.app[JOURNAL], asked.projection)})
    except LookupError as error:
        raise RefusedRequestError(404, str(error)) from None


@routes.get(f"{PAGE}/data/processes")
@needs(READ_ALL)
async def show_processes(request: web.Request) -> web.Response:
    """List the processes that wait, with their deadlines."""
    processes = [
        {
            "kind": each.kind,
            "process_id": each.process_id,
            "deadlines": {name: due.isoformat() for name, due in each.deadlines.items()},
            "commands": each.commands,
        }
        for each in await waiting_processes(request.app[JOURNAL])
    ]
    return answer({"processes": processes, "limit": PROCESSES_MAX})


@routes.get(f"{PAGE}/data/outboxes")
@needs(READ_ALL)
async def show_outboxes(request: web.Request) -> web.Response:
    """List the outboxes. Their rows are outside the journal, so only a caller who may manage sees them."""
    places = request.app[SETTINGS].outboxes if request[RIGHTS].includes("manage") else ()
    outboxes = await outboxes_of(request.app[JOURNAL], places)
    return answer({"outboxes": msgspec.to_builtins(outboxes)})


@routes.get(f"{PAGE}/data/jobs")
@needs(READ_ALL)
async def show_jobs(request: web.Request) -> web.Response:
    """List the jobs that run or will run, the latest runs, and the timers that are set."""
    journal = request.app[JOURNAL]
    jobs = await jobs_of(journal)
    stalls = {(each.scheduler, each.job_id): each for each in await stalls_of(journal, jobs)}
    return answer(
        {
            "jobs": [
                _job_as_json(each, await extra_runs_of(journal, each), stalls.get((each.scheduler, each.job.job_id)))
                for each in jobs
            ],
            "runs": msgspec.to_builtins(await latest_runs(journal)),
            "timers": msgspec.to_builtins(await timers_of(journal)),
            "limit": JOBS_MAX,
        }
    )


@routes.post(f"{PAGE}/data/jobs")
@needs(MANAGE)
async def start_job(request: web.Request) -> web.Response:
    """Run a job once more, now."""
    check_changes_allowed(request)
    asked = await body_of(request, RunRequest)
    try:
        with refusing():
            job_id = await run_now(request.app[JOURNAL], asked.scheduler, asked.job_id, datetime.now(UTC))
    except LookupError as error:
        raise RefusedRequestError(404, str(error)) from None
    return answer({"job_id": job_id})


async def _workflows_as_json(
    request: web.Request, name: str, shown: list[dict[str, Any]], failures: list[Failure]
) -> dict[str, Any]:
    """Return what differs for workflows. One with a request keeps its card, but no longer counts as parked."""
    journal = request.app[JOURNAL]
    staff = await Staff.of(journal, name)
    cards = [
        card | {"workflow": (await staff.standing(card["process_id"], summary)).as_one()}
        for card in shown
        if (summary := await read_summary(journal, card["stream_id"])) is not None
    ]
    own = [each.parked for each in failures if each.parked.follower == f"workflow:{name}"]
    count = sum(not (each.is_retried or each.ending) for each in own)
    return {"parked": cards, "parked_count": count} | await workflow_routes.stalls_as_json(request, name)


def _in_words(schedule: Schedule) -> str:
    match schedule:
        case Cron(expression, timezone):
            return f"{expression} ({timezone})"
        case Every(interval):
            return f"every {interval}"
        case Once(time):
            return f"once at {time.isoformat()}"


def _follower_as_json(follower: Follower, all_failures: list[Failure], failed_runs: list[EndedRun]) -> dict[str, Any]:
    failures = [each for each in all_failures if each.parked.follower == f"{follower.kind}:{follower.name}"]
    return {
        "kind": follower.kind,
        "name": follower.name,
        "position": follower.position,
        "saved": None if follower.saved is None else follower.saved.isoformat(),
        "waiting_since": None if follower.waiting_since is None else follower.waiting_since.isoformat(),
        "is_lag_known": follower.is_lag_known,
        "partitions": follower.partitions,
        "unserved": follower.unserved,
        "workers": [{"host": worker.host, "process_id": worker.process_id} for worker in follower.workers],
        "is_rebuild_requested": follower.is_rebuild_requested,
        "rebuild_error": follower.rebuild_error,
        "rebuild_refusal": follower.rebuild_refusal,
        "disorder": follower.disorder.reason,
        "stays_disordered": follower.disorder > Disorder.AWAITS_REBUILD,
        "parked": [
            _parked_as_json(each.parked) | {"first_position": each.first_position, "is_under_way": each.is_under_way}
            for each in failures[:PARKED_MAX]
        ],
        "parked_count": len(failures),
        "failing_jobs": msgspec.to_builtins(
            [run for run in failed_runs if (follower.kind, follower.name) == ("job", run.scheduler)]
        ),
    }


def _stalls_as_json(follower: Follower, stalls: list[Stall]) -> dict[str, Any]:
    own = [each for each in stalls if (follower.kind, follower.name) == ("job", each.scheduler)]
    return {"stalled_jobs": msgspec.to_builtins(own[:STALLS_MAX]), "stall_counts": Counter(each.kind for each in own)}


def _parked_as_json(parked: Parked) -> dict[str, Any]:
    shown = ("follower", "position", "event_type", "stream_id", "error", "traceback", "attempts", "is_retried")
    return {name: getattr(parked, name) for name in (*shown, "process_id")}


def _job_as_json(known: KnownJob, extra_runs: ExtraRuns, stall: Stall | None) -> dict[str, Any]:
    job = known.job
    return {
        "scheduler": known.scheduler,
        "job_id": job.job_id,
        "task": job.task,
        "schedule": _in_words(job.schedule),
        "next_run": job.next_run.isoformat() if job.next_run else None,
        "running": job.running.isoformat() if job.running else None,
        "succeeded": job.succeeded,
        "failed": job.failed,
        "error": job.error,
        "extra_runs": msgspec.to_builtins(extra_runs),
        "problem": job.problem,
        "stall": msgspec.to_builtins(stall),
        "data": as_json(job.data),
    }
