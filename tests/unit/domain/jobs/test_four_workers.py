"""Four workers meet slow and hanging runs, slow commands of a saga, errors, kills and a renamed task.

A seed decides what happens when. The checks follow the tables "What is guaranteed" of `docs/domain/jobs-and-timers.md`
and `docs/domain/process-managers.md`.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from functools import partial
from random import Random

import anyio
import pytest
from anyio.abc import TaskGroup

from calliope.domain import Every, JobFailed, JobRun, JobSucceeded, Once, TimerFired, Timers
from calliope.domain.jobs.events import JobStarted
from calliope.domain.jobs.work import RESUMPTIONS_MAX
from calliope.inspection.jobs import failures_of, retry_run
from calliope.runtime.instants import datetime_of
from tests.helpers.scale import scaled
from tests.unit.domain.processes.payments import Paid, World
from tests.unit.domain.processes.workers import Workers
from tests.unit.domain.scheduling import MINUTE, START, UnreliableWorld, rest

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

PLANS, MONTHS = 4, 4
MONTH = 4 * MINUTE
TIMEOUT_SECONDS, LEASE_SECONDS = 50, 30


@dataclass(frozen=True)
class Charged:
    month: int


class Service(UnreliableWorld):
    """Subscriptions that renew themselves, a job at an interval, and an export that kills its worker.

    Each renewal is an event for a saga, which every worker runs beside its scheduler.
    """

    def __init__(self, seed: int, tasks: TaskGroup) -> None:
        super().__init__()
        self.chance = Random(seed)
        self.tasks = tasks
        self.sagas = Workers(World(self.journal, self.clock, set_back=[-self.wall_clock()]), tasks)
        self.sagas.seconds = lambda: self.chance.choice([0, 3, 12, 35])
        self.is_healthy = False
        self.task = "renew"
        self.workers: dict[int, tuple[anyio.CancelScope, anyio.Event]] = {}
        self.doomed: set[int] = set()
        self.active: set[str] = set()
        self.calls: dict[str, list[JobRun]] = defaultdict(list)
        self.violations: list[str] = []  # a failed assertion in a job would only fail its run
        self.happened: Counter[str] = Counter()

    async def start(self, number: int) -> None:
        functions = {self.task: self.renew, "sync": self.call, "export": partial(self.export, number)}
        scheduler = self.scheduler(
            tasks=functions, timeout_seconds=TIMEOUT_SECONDS, lease_seconds=LEASE_SECONDS, attempts=2, parallelism=3
        )
        scope, ended = self.workers[number] = anyio.CancelScope(), anyio.Event()

        async def run() -> None:
            with scope:
                async with self.timers().running():
                    await scheduler.run()
            ended.set()

        self.tasks.start_soon(run)
        await self.sagas.start(str(number))
        await rest()

    async def replace(self, number: int) -> None:
        """Kill a worker, and start one of the present release."""
        await self.sagas.kill(str(number))
        scope, ended = self.workers[number]
        self.store.away = True  # so it writes nothing more
        scope.cancel()
        await ended.wait()
        self.store.away = False
        self.doomed.discard(number)
        await self.start(number)

    def timers(self) -> Timers:
        return Timers(self.journal, "trials", wall_clock=self.wall_clock, clock=self.clock)

    async def call(self, run: JobRun) -> None:
        """Call a gateway that is quick, slower than a lease, silent or broken."""
        if run.job_id in self.active or run.planned > datetime_of(self.wall_clock()):
            self.violations.append(f"{run} overlaps with another run, or is early")
        self.calls[run.id].append(run)
        kind = "quick" if self.is_healthy else self.chance.choice(["quick", "slow", "slow", "silent", "broken"])
        self.happened[kind] += 1
        self.active.add(run.job_id)
        began = self.clock.now()
        try:
            await self.clock.sleep({"slow": LEASE_SECONDS + 10, "silent": 10**6}.get(kind, 1))
        finally:
            self.active.discard(run.job_id)
            if self.clock.now() - began > TIMEOUT_SECONDS + 0.001:
                self.violations.append(f"{run} has outlasted the time limit")
        if kind == "broken":
            raise OSError("the gateway answers 503")

    async def renew(self, run: JobRun) -> None:
        job = await self.scheduler().job(run.job_id)
        assert job is not None
        if job.data == run.data < MONTHS:
            await self.scheduler().schedule(run.job_id, self.task, Once(run.planned + MONTH), data=run.data + 1)
        await self.journal.event_stream(run.job_id, Charged).persist(Charged(run.data), event_id=f"{run.id}:charge")
        await self.journal.event_stream("payments", Paid).persist(Paid(run.job_id), event_id=f"{run.id}:paid")
        await self.call(run)

    async def export(self, worker: int, run: JobRun) -> None:
        self.happened["export"] += 1
        self.doomed.add(worker)
        await anyio.sleep_forever()

    async def rename(self) -> None:
        self.task = "renew_plan"
        for job in await self.scheduler().jobs():
            if job.task == "renew":
                await self.scheduler().schedule(job.job_id, self.task, job.schedule, data=job.data)


@pytest.mark.parametrize("seed", range(scaled(20)))
async def test_four_workers_keep_the_guarantees(seed: int) -> None:
    tasks = anyio.create_task_group()
    service = Service(seed, tasks)
    chance, clock, scheduler = service.chance, service.clock, service.scheduler()
    async with service.journal as journal, tasks:
        for number in range(PLANS):
            await scheduler.schedule(f"plan-{number}", "renew", Once(START + number * MINUTE), data=1)
            await service.timers().set(str(number), after=chance.randrange(20) * MINUTE)
        await scheduler.schedule("sync", "sync", Every(2 * MINUTE), missed="all")
        await scheduler.schedule("export", "export", Once(START + MINUTE))
        for number in range(4):
            await service.start(number)

        renamed_at = chance.randrange(20, 50)
        for step in range(150):
            await clock.advance(10)
            if step == renamed_at:
                await service.rename()
            victims = {chance.randrange(4)} if step < 100 and chance.random() < 0.1 else set()
            if (deployed := step - renamed_at) in (0, 4, 8, 12):  # one worker after the other
                victims.add(deployed // 4)
            if service.sagas.busy and not service.happened["interrupted command"]:  # so that every seed has one
                service.happened["interrupted command"] += 1
                victims.add(int(service.sagas.busy[0]))
            for number in sorted(victims | service.doomed):
                await service.replace(number)

        service.is_healthy = True
        await scheduler.cancel("sync")
        await clock.advance(5 * 60)
        failures = [each for each in await failures_of(journal) if each.job_id != "export"]
        for failure in failures:
            await retry_run(journal, "office", failure.job_id, failure.planned)
            await clock.advance(2 * LEASE_SECONDS + 5)  # its task may have the old name

        assert service.violations == []
        assert {"slow", "silent", "broken"} <= service.happened.keys()
        assert await scheduler.jobs() == []
        # Each planned run is started once, and succeeds once, if need be by a repetition.
        started = [(each.job_id, each.planned) for each in await service.recorded(JobStarted) if not each.repeats]
        succeeded = [(each.job_id, each.planned) for each in await service.recorded(JobSucceeded)]
        assert len(started) == len(set(started))
        assert sorted(succeeded) == sorted(each for each in started if each[0] != "export")
        synced = sorted(planned for job_id, planned in succeeded if job_id == "sync")
        assert synced == [START + 2 * MINUTE * (number + 1) for number in range(max(len(synced), 8))]
        # A run begins again as it was, so each month is charged once.
        assert len(service.calls) == len(succeeded)
        for calls in service.calls.values():
            assert len({(run.job_id, run.planned, run.data) for run in calls}) == 1
        for number in range(PLANS):
            charged = await journal.event_stream(f"plan-{number}", Charged).query().run_collect()
            assert sorted(each.month for each in charged) == list(range(1, MONTHS + 1))
        # The run that kills its workers has failed, and every other failure was listed.
        assert service.happened["export"] == RESUMPTIONS_MAX + 1
        assert [each.job_id for each in await failures_of(journal)] == ["export"]
        assert len(await service.recorded(JobFailed)) == len(failures) + 1
        fired = await journal.records(types=TimerFired, event_type=TimerFired).run_collect()
        assert sorted(int(record.data.timer_id) for record in fired) == list(range(PLANS))
        service.sagas.check_guarantees({f"plan-{number}": MONTHS for number in range(PLANS)})
        tasks.cancel_scope.cancel()
