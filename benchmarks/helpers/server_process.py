"""A server in a process of its own: its cores, its CPU time and its memory. It needs Linux."""

import asyncio
import ctypes
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.helpers.ports import reserved_port

PATIENCE_SECONDS = 300.0


@dataclass(frozen=True)
class Cores:
    """The cores that a server may use, and those that its devices may use."""

    server: frozenset[int]
    devices: frozenset[int]

    @classmethod
    def shared(cls) -> Self:
        """Let both use all cores of this process."""
        return cls(cores := frozenset(os.sched_getaffinity(0)), cores)

    @classmethod
    def pinned(cls) -> Self:
        """Give the server one core of this process, and the devices all others."""
        *others, last = sorted(os.sched_getaffinity(0))
        return cls(frozenset({last}), frozenset(others))


def move_to(cores: frozenset[int]) -> None:
    """Let all threads of this process run only on these cores. New threads and processes inherit that."""
    for thread in os.listdir("/proc/self/task"):
        with suppress(ProcessLookupError):  # the thread has ended
            os.sched_setaffinity(int(thread), cores)


@contextmanager
def running_on(cores: frozenset[int]) -> Iterator[None]:
    """Move this process to some cores during a block."""
    earlier = frozenset(os.sched_getaffinity(0))
    move_to(cores)
    try:
        yield
    finally:
        move_to(earlier)


class ServerProcess:
    """Runs a Python program that takes `--listen HOST:PORT`, and prints a line when it listens.

    Use it as a context manager, which kills the process at the end.

    Args:
        arguments: those of Python.
        cores: where it may run.
        checkout: its current folder, and so the code that `-m` finds; None: that of this process.

    Attributes:
        address: where it listens. It stays the same after a restart.
    """

    def __init__(self, arguments: Sequence[str], cores: frozenset[int], checkout: Path | None = None) -> None:
        self.address = ""
        self._exits = ExitStack()
        self._arguments, self._cores, self._checkout = arguments, cores, checkout
        self._final_cpu_seconds = 0.0
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> Self:
        self.address = f"127.0.0.1:{self._exits.enter_context(reserved_port())}"
        self._exits.callback(self.kill)
        return self

    def __exit__(self, *_: object) -> None:
        self._exits.close()

    async def start(self) -> None:
        """Start the server, and return when it listens."""
        output = self._spawn().stdout
        assert output is not None
        line = await asyncio.wait_for(asyncio.to_thread(output.readline), PATIENCE_SECONDS)
        if not line:
            raise RuntimeError(f"the server has not started: python {' '.join(self._arguments)}")

    def _spawn(self) -> subprocess.Popen[str]:
        command = [sys.executable, *self._arguments, "--listen", self.address]
        # An installed server has its bytecode. Without it, each start takes twice as long.
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        with running_on(self._cores):
            self._process = subprocess.Popen(
                command, stdout=subprocess.PIPE, text=True, env=environment, cwd=self._checkout
            )
        return self._process

    async def stop(self) -> None:
        """Ask the server to stop, and wait for its end."""
        assert self._process is not None
        os.kill(self._process.pid, signal.SIGTERM)
        *_, usage = await asyncio.wait_for(asyncio.to_thread(os.wait4, self._process.pid, 0), PATIENCE_SECONDS)
        self._final_cpu_seconds = usage.ru_utime + usage.ru_stime
        self.kill()

    def kill(self) -> None:
        """Kill the server, if it runs."""
        if self._process is not None:
            with self._process:
                self._process.kill()
            self._process = None

    @property
    def is_running(self) -> bool:
        return self._process is not None

    @property
    def process_id(self) -> int:
        assert self._process is not None
        return self._process.pid

    def cpu_seconds(self) -> float:
        """Return the CPU time since the last start, of all threads and with that of the kernel."""
        if not self.is_running:
            return self._final_cpu_seconds
        clock = ctypes.c_int()  # /proc counts only hundredths of a second
        if error := ctypes.CDLL(None).clock_getcpuclockid(self.process_id, ctypes.byref(clock)):
            raise OSError(error, "the server has ended")
        return time.clock_gettime(clock.value)

    def mebibytes(self) -> float:
        """Return its resident memory."""
        return int(Path(f"/proc/{self.process_id}/statm").read_text().split()[1]) * resource.getpagesize() / 2**20
