"""`calliope lag`, `jobs` and `ui`: what a journal's programs do, seen from a shell."""

import json
import socket
import subprocess
import sys
import urllib.request
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    Every,
    JobRun,
    JobSucceeded,
    JournalOffsets,
    Once,
    Projection,
    Scheduler,
    Timers,
)
from calliope.domain.jobs.events import JobFailed, JobRenewed, JobStarted
from calliope.inspection import jobs
from tests.integration.commands.invitations import calliope


@dataclass(frozen=True)
class Invited:
    name: str


@pytest.fixture
def party(tmp_path: Path) -> Path:
    """A journal with a projection that has handled two events, and a job."""
    path = tmp_path / "party.db"

    async def main() -> None:
        async with Journal.open(path) as journal:
            guests = journal.event_stream("party", Invited)
            await guests.persist([Invited("Ada"), Invited("Alan")])
            projection = Projection("guests", journal, AtLeastOnce([], JournalOffsets(journal)))
            projection.on(Invited)(lambda record, view: view.append(record.data.name))
            await projection.catch_up()
            await guests.persist(Invited("Grace"))
            await Scheduler(journal, "office", {}).schedule("daily", "report", Every(timedelta(days=1)))

    anyio.run(main)
    return path


def test_the_lag_of_a_projection_is_shown(party: Path) -> None:
    assert calliope("lag", party).stdout.splitlines()[0] == "projection:guests  2 of 4"
    first = json.loads(calliope("lag", party, "--format", "jsonl").stdout.splitlines()[0])
    assert (first["follower"], first["position"], first["head"], first["parked"]) == ("projection:guests", 2, 4, [])


def test_the_events_of_a_replicated_stream_are_shown(party: Path) -> None:
    async def main() -> None:
        async with Journal.open(party) as journal:
            await journal.replicated_event_stream("chat", Invited, replica_id="oslo", follows="observed").persist(
                Invited("Ada")
            )

    anyio.run(main)
    assert calliope("events", party, "chat").stdout.endswith('Invited  {"name":"Ada"}\n')


def test_jobs_are_listed_and_started(party: Path) -> None:
    (line,) = calliope("jobs", party).stdout.splitlines()
    assert line.startswith("office:daily  report  next 2")
    assert calliope("jobs", party, "--run", "office:daily").stdout.startswith(
        "office:daily will run now, as job daily/"
    )
    assert len(calliope("jobs", party, "--format", "jsonl").stdout.splitlines()) == 2
    failed = calliope("jobs", party, "--run", "office:weekly")
    assert (failed.exit_code, failed.stderr) == (
        1,
        "calliope: there is no job 'office:weekly'; `calliope jobs` lists them\n",
    )


def test_jobs_without_progress_are_shown_by_both_commands(party: Path) -> None:
    long_ago = datetime(2020, 1, 1, tzinfo=UTC)

    async def main() -> None:
        async with Journal.open(party) as journal:
            for job_id in ("late", "mail"):
                await Scheduler(journal, "office", {}).schedule(job_id, "report", Once(long_ago))
            await journal.event_stream("calliope:job:office:mail", JobStarted | JobRenewed).persist(
                [JobStarted("mail", "run", long_ago, "me"), JobRenewed("mail", "me", error="OSError: \x1b[2J")]
            )

    anyio.run(main)
    _, late, mail = calliope("jobs", party).stdout.splitlines()
    assert "overdue: no worker runs its scheduler; due 2020-01-01" in late
    assert "retrying, 1 attempt failed, the last with OSError" in mail
    assert "\x1b" not in mail
    listed = map(json.loads, calliope("jobs", party, "--format", "jsonl").stdout.splitlines())
    assert [each["stall"] and each["stall"]["kind"] for each in listed] == [None, "overdue", "retrying"]
    assert calliope("lag", party).stdout.splitlines()[1].endswith("retrying: 1 job  overdue: 1 job")


def test_a_one_time_job_that_lag_counts_as_failed_is_listed(party: Path) -> None:
    async def send(run: object) -> None:
        raise OSError("no gateway")

    async def main() -> None:
        async with Journal.open(party) as journal:
            scheduler = Scheduler(journal, "billing", {"send": send}, attempts=1)
            await scheduler.schedule("invoice", "send", Once(datetime.now(UTC)))
            async with scheduler.running():
                await journal.live_records(types=JobFailed).run_first()

    anyio.run(main)
    assert "failed: 1 job" in calliope("lag", party).stdout
    _, invoice = calliope("jobs", party).stdout.splitlines()
    assert invoice == "billing:invoice  send  will not run again  1 failed, the last with OSError: no gateway"


def test_the_command_lists_and_starts_more_jobs_than_the_page_shows(
    party: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "JOBS_MAX", 0)
    assert calliope("jobs", party).stdout.startswith("office:daily")
    assert calliope("jobs", party, "--run", "office:daily").exit_code == 0


def test_timers_and_ended_runs_are_listed(party: Path) -> None:
    morning = datetime(2030, 1, 1, 8, tzinfo=UTC)

    async def main() -> None:
        async with Journal.open(party) as journal:
            await Timers(journal, "reminders").set("tea", at=morning)
            failed = JobFailed("daily", morning, "OSError: no printer", 3)
            await journal.event_stream("calliope:job:office:daily", JobFailed).persist(failed)

    anyio.run(main)
    assert calliope("jobs", party, "--show", "timers").stdout == "reminders:tea  due 2030-01-01T08:00:00+00:00\n"
    assert calliope("jobs", party, "--show", "runs").stdout.endswith("  failed with OSError: no printer\n")
    timer = json.loads(calliope("jobs", party, "--show", "timers", "--format", "jsonl").stdout)
    assert timer == {"name": "reminders", "timer_id": "tea", "due": "2030-01-01T08:00:00Z"}
    assert calliope("jobs", party, "--show", "runs", "--run", "office:daily").exit_code == 2


def test_jobs_and_timers_are_cancelled(party: Path) -> None:
    async def main() -> None:
        async with Journal.open(party) as journal:
            await Timers(journal, "eu:reminders").set("tea:green", at=datetime(2030, 1, 1, tzinfo=UTC))

    anyio.run(main)
    for option, name, shown in (
        ("--cancel", "office:daily", "jobs"),
        ("--cancel-timer", "eu:reminders:tea:green", "timers"),
    ):
        assert name in calliope("jobs", party, "--show", shown).stdout
        assert calliope("jobs", party, option, name).stdout == f"{name} is cancelled\n"
        assert calliope("jobs", party, "--show", shown).stdout == ""
        for wrong in (name, "office", ":", "office:", "office:" + "x" * 600):
            refused = calliope("jobs", party, option, wrong)
            assert (refused.exit_code, refused.stderr.count("\n")) == (1, 1)
    assert calliope("jobs", party, "--cancel", "office:daily", "--run", "office:daily").exit_code == 2


def test_every_failed_run_is_listed_and_can_be_repeated(party: Path) -> None:
    morning, runs = datetime(2020, 1, 1, 8, tzinfo=UTC), list[JobRun]()

    async def renew(run: JobRun) -> None:
        runs.append(run)
        if len(runs) <= 15:
            raise OSError("no gateway")

    async def work(outcome: type, count: int) -> None:
        async with Journal.open(party, durability="relaxed") as journal:
            scheduler = Scheduler(journal, "billing", {"renew": renew}, attempts=1)
            for number in range(15):
                await scheduler.schedule(str(number), "renew", Once(morning), data=number)
            async with scheduler.running():
                await journal.live_records(types=outcome, prefix="calliope:job:billing:").take(count).run_drain()

    anyio.run(work, JobFailed, 15)
    assert calliope("jobs", party, "--show", "runs").stdout.count("failed with OSError: no gateway") == 15
    assert calliope("jobs", party, "--run", "billing:3").exit_code == 0
    assert calliope("jobs", party, "--retry", "billing:4", "--planned", "2020-01-01T09:00+01:00").stdout == (
        "billing:4 will repeat its run of 2020-01-01T08:00:00+00:00 now\n"
    )
    assert "has no failed run" in calliope("jobs", party, "--retry", "billing:4").stderr
    assert (
        "has no failed run" in calliope("jobs", party, "--retry", "billing:5", "--planned", "2021-01-01T08:00Z").stderr
    )
    assert calliope("jobs", party, "--retry", "billing:5", "--planned", "2020-01-01").exit_code == 2
    anyio.run(work, JobSucceeded, 2)
    assert sorted(runs[15:], key=repr) == sorted((run for run in runs[:15] if run.data in (3, 4)), key=repr)
    failed = calliope("jobs", party, "--show", "failed", "--format", "jsonl").stdout.splitlines()
    assert {int(json.loads(line)["job_id"]) for line in failed} == set(range(15)) - {3, 4}


def test_the_page_of_a_journal_is_served_until_it_is_interrupted(party: Path) -> None:
    arguments = ["ui", str(party), "--http", "127.0.0.1:0", "--no-http-token"]
    with subprocess.Popen([sys.executable, "-m", "replication.cli", *arguments], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        url = process.stdout.readline().decode().removeprefix("The page is at ").strip()
        with urllib.request.urlopen(f"{url}/data/about") as answer:
            about = json.load(answer)
        process.terminate()
    assert (about["head"], about["allow_changes"]) == (4, False)
    assert process.returncode == 0


def test_the_page_shows_every_outbox_that_is_named(party: Path) -> None:
    outboxes = [f"--outbox={party.with_name(name)}" for name in ("shop.db", "bank.db")]
    arguments = ["ui", str(party), "--http", "127.0.0.1:0", "--no-http-token", *outboxes]
    with subprocess.Popen([sys.executable, "-m", "replication.cli", *arguments], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().decode().removeprefix("The page is at ").strip()
            with urllib.request.urlopen(f"{url}/data/outboxes", timeout=60) as answer:
                shown = json.load(answer)["outboxes"]
        finally:
            process.terminate()
    assert [each["table"] for each in shown] == ["calliope_outbox"] * 2


def test_a_page_whose_address_is_in_use_names_the_option_that_changes_it(party: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        result = calliope("ui", party, "--http", address)
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1)
    assert result.stderr.startswith(f"calliope: cannot listen on {address}: ")
    assert result.stderr.endswith("; choose another address with --http\n")


@pytest.mark.parametrize("function", ["nothing", "json:missing", "json:__name__", "missing:function"])
def test_the_aggregates_of_a_page_are_named_by_a_function(party: Path, function: str) -> None:
    result = calliope("ui", party, "--aggregates", function)
    assert (result.exit_code, "--aggregates must" in result.stderr) == (2, True)
