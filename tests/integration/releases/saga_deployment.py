"""`Deployment`: starts and kills the programs of `saga_worker.py`, of any release, and reads their calls."""

import asyncio
import os
import sys
from collections import Counter, defaultdict
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE, CompletedProcess, Popen, run

from tests.helpers.waiting import eventually
from tests.integration.releases import saga_worker

STEPS = ("reserve", "charge", "book")


class Deployment:
    """The workers of one journal."""

    def __init__(self, url: str, folder: Path, processes: ExitStack) -> None:
        self.url = url
        self.workers: list[Popen[str]] = []
        self.hold = folder / "calls.hold"
        self._calls = folder / "calls"
        self._calls.touch()
        self._processes = processes

    def _command(self, *unique_ids: str) -> list[str]:
        return [sys.executable, "-P", saga_worker.__file__, self.url, str(self._calls), *unique_ids]

    def run_to_end(self, release: Path) -> CompletedProcess[str]:
        """Run a worker without `unique_ids` that is expected to end by itself."""
        return run(self._command(), env=_environment(release), capture_output=True, text=True, timeout=120, check=False)

    def start(self, release: Path, *unique_ids: str) -> None:
        worker = Popen(self._command(*unique_ids), env=_environment(release), stdout=PIPE, text=True)
        self._processes.enter_context(worker)
        self._processes.callback(worker.kill)
        assert worker.stdout.readline() == f"{release}\n"
        self.workers.append(worker)

    def kill_oldest(self) -> None:
        worker = self.workers.pop(0)
        worker.kill()
        assert worker.wait() == -9

    def calls(self) -> Counter[str]:
        return Counter(line.partition(" as ")[0] for line in self._calls.read_text().splitlines())

    def ids(self) -> dict[str, set[str]]:
        """Return the ids under which each command was delivered."""
        ids = defaultdict(set)
        for line in self._calls.read_text().splitlines():
            call, _, command_id = line.partition(" as ")
            ids[call].add(command_id)
        return ids

    async def wait_for(self, numbers: range, *steps: str) -> None:
        expected = {f"{step} {number}" for step in steps for number in numbers}

        def check() -> None:
            assert self.calls().keys() >= expected

        await asyncio.to_thread(eventually, check)


def _environment(release: Path) -> dict[str, str]:
    return os.environ | {"PYTHONPATH": str(release), "PYTHONDONTWRITEBYTECODE": ""}
