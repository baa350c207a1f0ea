"""The faults of a story. Each method makes one fault and repairs it; the seed chooses victims and durations.

Durations only make a race likely. No check depends on them.
"""

import os
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from random import Random

import psycopg2

from tests.helpers.waiting import PATIENCE_SECONDS, block_until
from tests.integration.fleets.checks import Exposure
from tests.integration.fleets.fleet import IMPATIENT_SECONDS, Fleet, Worker
from tests.integration.fleets.lines import Trap
from tests.integration.fleets.servers import Servers
from tests.integration.fleets.worker import ANY_WRITE, UNGUARDED_WRITE

_SESSIONS = "FROM pg_stat_activity WHERE application_name ~ '^w[0-9]+$'"
_WAITS_FOR_STANDBY = "wait_event = 'SyncRep'"
_WAITS_FOR_LOCK = "wait_event_type = 'Lock'"
_IS_BUSY = "(state <> 'idle' OR backend_xid IS NOT NULL)"


def _of(worker: Worker) -> str:
    return f"application_name = '{worker.name}'"


class Faults:
    """Disturbs a fleet and its servers.

    Attributes:
        story: what was done, and when.
        exposures: when PostgreSQL itself may have shown or acknowledged commits that a promotion has lost.
    """

    def __init__(self, fleet: Fleet, servers: Servers, seed: int) -> None:
        self.story: list[tuple[float, str]] = []
        self.exposures: list[Exposure] = []
        self._fleet, self._servers, self._seed, self._random = fleet, servers, seed, Random(seed)

    def live_through_all(self) -> None:
        """Make each fault in random order, and the cheap ones twice. Writes must go on after each."""
        cheap = [self.sessions_interrupted, self.answer_lost, self.write_delayed, self.workers_disturbed]
        faults = [
            *cheap * 2,
            self.write_delayed_beyond_timeout,
            self.write_delayed_beyond_refusal,
            self.write_delayed_beyond_restart,
            self.write_of_lone_worker_delayed,
            self.holder_frozen,
            self.standby_paused,
            self.standby_down,
            self.primary_crashed,
            self.failover_to_slow_standby,
            self.failover_to_lost_standby,
            self.failover_after_interrupted_waits,
        ]
        for fault in self._random.sample(faults, len(faults)):
            self._tell(fault.__name__)
            fault()
            self._fleet.goes_on()

    def sessions_interrupted(self) -> None:
        for _ in range(6):
            self._interrupt(self._random.choice([_IS_BUSY, _IS_BUSY, "true"]))
            self._pause(0.05)

    def answer_lost(self) -> None:
        trap = Trap(self._marker())
        trap.may_deliver.set()
        self._catch_write(self._victim(), trap)
        self._deliver(trap)

    def write_delayed(self, worker: Worker | None = None) -> None:
        """The write arrives while its worker asks what became of it, or after the worker has written more."""
        worker = worker or self._victim()
        trap = self._catch_write(worker, Trap(self._marker()))
        if self._random.random() < 0.7:
            self._let_recover(worker)
        self._pause(0.02)
        self._deliver(trap)

    def write_delayed_beyond_timeout(self) -> None:
        """The worker cannot ask what became of its write, so its caller gets an unknown outcome."""
        worker = self._victim(lambda each: each.is_impatient)
        trap = self._catch_write(worker, Trap(self._marker(), then=worker.line.go_down))
        time.sleep(1.5 * IMPATIENT_SECONDS)
        worker.line.come_up()
        if self._random.random() < 0.7:
            self._let_recover(worker)
        self._deliver(trap)

    def write_delayed_beyond_refusal(self) -> None:
        """The worker repeats its write while all commits wait, and is cancelled. Then the first write arrives."""
        worker = self._victim(lambda each: not each.is_impatient and each.callers == 1)
        trap = self._catch_write(worker, Trap(UNGUARDED_WRITE, then=worker.line.go_down))
        with worker.resting():  # a later write could hide a gap in the protocol
            with self._servers.standby.hanging():
                time.sleep(0.1)
                worker.line.come_up()
                if self._happens(lambda: self._sessions(f"{_of(worker)} AND {_WAITS_FOR_LOCK}"), 1):
                    self._interrupt(f"{_of(worker)} AND {_WAITS_FOR_LOCK}", "cancel")
                time.sleep(0.1)
            self._deliver(trap)

    def write_delayed_beyond_restart(self) -> None:
        """The write arrives after its worker has closed the journal, unless its session has the journal's lock."""
        worker = self._victim()
        trap = self._catch_write(worker, Trap(UNGUARDED_WRITE))
        if not self._let_recover(worker):
            self._deliver(trap)
        worker.ask_to_stop()
        worker.wait_until_stopped()
        worker.start(self._seed)
        self._deliver(trap)

    def write_of_lone_worker_delayed(self) -> None:
        """A worker that has seen no other one for some commits writes in another way, with a single statement."""
        lone = self._victim()
        with ExitStack() as stack:
            for worker in self._others(lone):
                stack.enter_context(worker.resting())
            for _ in range(20):
                self._let_write([lone], PATIENCE_SECONDS)
            for _ in range(2):
                self.write_delayed(lone)

    def workers_disturbed(self) -> None:
        cut, frozen, killed = self._random.sample(self._fleet.workers, 3)
        self._tell(f"  cut off {cut.name}, freeze {frozen.name}, kill {killed.name}")
        cut.line.cut()
        with frozen.frozen():
            self._pause(0.2)
            killed.kill()
            killed.start(self._seed)

    def holder_frozen(self) -> None:
        """Freeze a worker inside a transaction, for long enough that the others may end its session."""
        for _ in range(50):
            worker = self._random.choice(self._fleet.workers)
            with worker.frozen():
                time.sleep(0.02)
                if self._is_in_transaction(worker):
                    self._tell(f"  {worker.name} is frozen in a transaction")
                    self._let_write(self._others(worker), 6)
                    return

    def standby_paused(self) -> None:
        with self._servers.standby.hanging():
            self._interrupt_waits(["terminate", "cancel"])

    def standby_down(self) -> None:
        self._servers.standby.stop()
        self._interrupt_waits(["terminate", "cancel"])
        time.sleep(1)  # beyond the `statement_timeout` of the impatient workers
        self._servers.standby.start()

    def primary_crashed(self) -> None:
        primary = self._servers.primary
        if self._random.random() < 0.5:
            primary.stop()
            primary.start()
            return
        self._tell("  only one of its processes; the server then restarts the others")
        [(pid,)] = self._servers.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")
        os.kill(pid, signal.SIGKILL)
        block_until(
            lambda: self._answers(f"SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter' AND pid <> {pid}")
        )

    def failover_to_slow_standby(self) -> None:
        """The standby gets a commit that the primary has not acknowledged."""
        with self._servers.standby.hanging():
            block_until(lambda: self._sessions(_WAITS_FOR_STANDBY))
            self._pause(0.1)
            self._servers.primary.stop()
        self._servers.promote()

    def failover_to_lost_standby(self) -> None:
        """The standby is lost first, so it lacks whatever the primary shows or acknowledges too early."""
        self._servers.standby.stop()
        self._pause(0.5)
        self._servers.primary.stop()
        self._servers.promote()

    def failover_after_interrupted_waits(self) -> None:
        self._servers.standby.stop()
        self.exposures.append(exposure := Exposure(time.monotonic()))
        exposure.cancelled = self._interrupt_waits(self._random.choice([["terminate"], ["terminate", "cancel"]]))
        self._servers.primary.stop()
        exposure.until = time.monotonic()
        self._servers.promote()

    def _interrupt_waits(self, verbs: list[str]) -> set[str]:
        """Interrupt sessions that wait for the standby, and some behind them. Return the cancelled workers.

        Behind the first wait, the writes of the other workers queue up. So the later waits are for shared commits.
        """
        cancelled = set()
        block_until(lambda: self._sessions(_WAITS_FOR_STANDBY))
        for _ in range(4):
            time.sleep(0.15)
            verb = self._random.choice(verbs)
            names = self._interrupt(_WAITS_FOR_LOCK, verb) + self._interrupt(_WAITS_FOR_STANDBY, verb)
            cancelled.update(names if verb == "cancel" else ())
        time.sleep(0.15)
        return cancelled

    def _interrupt(self, condition: str, verb: str = "") -> list[str]:
        """End or cancel one session that meets a condition, if there is one. Return the name of its worker."""
        verb = verb or self._random.choice(["terminate", "cancel"])
        order = f"md5(application_name || {self._random.random()})"
        chosen = f"SELECT pid, application_name, wait_event {_SESSIONS} AND {condition} ORDER BY {order} LIMIT 1"
        found = self._servers.sql(f"SELECT application_name, wait_event, pg_{verb}_backend(pid) FROM ({chosen}) AS _")
        for name, wait_event, _ in found:
            self._tell(f"  {verb} a session of {name} in {wait_event}")
        return [name for name, _, _ in found]

    def _sessions(self, condition: str) -> int:
        return len(self._servers.sql(f"SELECT pid {_SESSIONS} AND {condition}"))

    def _answers(self, query: str) -> bool:
        with suppress(psycopg2.OperationalError):
            return bool(self._servers.sql(f"SELECT 1 WHERE EXISTS ({query})"))
        return False

    def _catch_write(self, worker: Worker, trap: Trap) -> Trap:
        assert worker.line.lay(trap).has_sprung.wait(PATIENCE_SECONDS), f"the proxy saw no write of {worker.name}"
        self._tell(f"  caught a write of {worker.name}")
        return trap

    def _deliver(self, trap: Trap) -> None:
        self._tell("  deliver it")
        trap.may_deliver.set()
        assert trap.has_delivered.wait(PATIENCE_SECONDS)

    def _let_recover(self, worker: Worker) -> bool:
        """Let a worker write again before its caught write arrives. It cannot if that write's session has the lock."""
        return self._let_write([worker], 0.2 if self._is_in_transaction(worker) else 2)

    def _let_write(self, workers: list[Worker], seconds: float) -> bool:
        now = time.monotonic()
        return self._happens(lambda: all(worker.has_written_since(now) for worker in workers), seconds)

    def _happens(self, condition: Callable[[], object], seconds: float) -> bool:
        """Wait for something that makes a fault more severe, but need not happen."""
        with suppress(TimeoutError):
            block_until(condition, seconds=seconds)
            return True
        return False

    def _is_in_transaction(self, worker: Worker) -> bool:
        return bool(self._sessions(f"{_of(worker)} AND backend_xid IS NOT NULL AND wait_event = 'ClientRead'"))

    def _marker(self) -> str:
        return self._random.choice([ANY_WRITE, UNGUARDED_WRITE])

    def _victim(self, is_suitable: Callable[[Worker], bool] = lambda _: True) -> Worker:
        return self._random.choice(list(filter(is_suitable, self._fleet.workers)))

    def _others(self, worker: Worker) -> list[Worker]:
        return [each for each in self._fleet.workers if each is not worker]

    def _pause(self, seconds_max: float) -> None:
        time.sleep(self._random.uniform(0, seconds_max))

    def _tell(self, text: str) -> None:
        self.story.append((time.monotonic(), text))
