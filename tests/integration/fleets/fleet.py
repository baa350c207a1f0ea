"""Worker processes that write one journal, each through a line of its own."""

import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from tests.helpers.forking import ROOT, ForkServer
from tests.helpers.waiting import block_until, eventually
from tests.integration.fleets.ledgers import Notes
from tests.integration.fleets.lines import Line

IMPATIENT_SECONDS = 0.5
"""The `timeout` of every second worker. Most outages of the test are longer, so their callers get errors."""


@dataclass(frozen=True)
class Kind:
    """The folder with the packages that a worker runs, and further parameters of its URL."""

    release: Path = ROOT
    parameters: str = ""


class Worker:
    """One worker through all of its runs. Its sessions have its name as their `application_name`.

    Attributes:
        runs: the ledger of each run.
    """

    def __init__(self, number: int, kind: Kind, program: ForkServer, line: Line, database: str, folder: Path) -> None:
        self.name, self.kind, self.line = f"w{number}", kind, line
        self.is_impatient, self.has_reader = number % 2 == 0, number % 3 == 0
        self.runs: list[Notes] = []
        self.callers = 2 if number % 4 == 1 else 1
        self._program, self._folder = program, folder
        limits = f"timeout={IMPATIENT_SECONDS}&statement_timeout=1" if self.is_impatient else ""
        parameters = filter(None, [f"application_name={self.name}", "readers=1", limits, kind.parameters])
        self._url = f"postgresql://postgres@{line.address}/{database}?{'&'.join(parameters)}"

    def start(self, seed: int) -> None:
        self.runs.append(Notes(self.name, self._folder / f"{self.name}.{len(self.runs)}"))
        self._process = self._program.start(self._url, self.runs[-1].path, seed, self.callers, int(self.has_reader))

    def kill(self) -> None:
        with self._process:
            pass

    def ask_to_stop(self) -> None:
        os.kill(self._process.pid, signal.SIGTERM)

    def wait_until_stopped(self) -> None:
        block_until(lambda: self._process.poll() is not None)
        assert self._process.returncode == 0, f"{self.name} has failed"
        self.kill()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        os.kill(self._process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self._process.pid, signal.SIGCONT)

    @contextmanager
    def resting(self) -> Iterator[None]:
        sign = self.runs[-1].path.with_suffix(".rests")
        sign.touch()
        yield
        sign.unlink()

    def has_written_since(self, moment: float) -> bool:
        """Return whether a write that began after a moment was acknowledged."""
        if self._process.poll() is not None:
            raise RuntimeError(f"{self.name} has failed")
        self.runs[-1].read_on()
        return self.runs[-1].acknowledged_since > moment

    def has_read_one_of(self, writes: set[str]) -> bool:
        return any(sighting.name in writes for sighting in reversed(self.runs[-1].readings[-1]))


class Fleet:
    def __init__(self, workers: list[Worker]) -> None:
        self.workers = workers

    def ledgers(self) -> list[Notes]:
        ledgers = [notes for worker in self.workers for notes in worker.runs]
        for notes in ledgers:
            notes.read_on()
        return ledgers

    def goes_on(self) -> None:
        """Return when each worker has written again, and each reader has got a new event.

        The standby then has all earlier commits, so the next fault cannot take them back.
        """
        now = time.monotonic()

        def check() -> None:
            writers = [each.name for each in self.workers if not each.has_written_since(now)]
            new = {name for each in self.workers for name, write in each.runs[-1].writes.items() if write.began > now}
            readers = [each.name for each in self.workers if each.has_reader and not each.has_read_one_of(new)]
            assert not writers, f"{writers} no longer write"
            assert not readers, f"{readers} no longer read"

        eventually(check, pause=0.03)

    def stop(self) -> None:
        for worker in self.workers:
            worker.ask_to_stop()
        for worker in self.workers:
            worker.wait_until_stopped()


def _program_of(release: Path) -> ForkServer:
    search_path = os.pathsep.join(map(str, [release, ROOT]))
    with patch.dict(os.environ, PYTHONPATH=search_path, PYTHONSAFEPATH="1"):
        return ForkServer("tests.integration.fleets.worker", "calliope.stores.postgres.store")


@contextmanager
def running_fleet(kinds: Sequence[Kind], socket: Path, database: str, folder: Path, seed: int) -> Iterator[Fleet]:
    """Start a worker of each kind, and kill those that still run after the block."""
    with ExitStack() as stack:
        programs = {release: stack.enter_context(_program_of(release)) for release in {kind.release for kind in kinds}}
        workers = []
        for number, kind in enumerate(kinds):
            worker = Worker(number, kind, programs[kind.release], stack.enter_context(Line(socket)), database, folder)
            worker.start(seed)
            stack.callback(worker.kill)
            workers.append(worker)
        yield Fleet(workers)
        for worker in workers:
            assert worker.runs[0].code == str(worker.kind.release / "calliope" / "__init__.py")
