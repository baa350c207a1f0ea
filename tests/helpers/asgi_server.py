"""A real uvicorn or gunicorn with several workers, on a free port of this machine."""

import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.helpers.waiting import block_until

WAITING_SECONDS = 120.0

ROOT = Path(__file__).parents[2]


@dataclass
class Server:
    url: str
    process: subprocess.Popen
    log_file: Path

    @property
    def log(self) -> str:
        return self.log_file.read_text()

    @property
    def workers(self) -> list[int]:
        """The process ids of all workers that were ever started."""
        return [int(pid) for pid in re.findall(r"Started server process \[(\d+)\]", self.log)]

    def wait_until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition. Show the log if the server ends first, or if time runs out."""
        with suppress(TimeoutError):
            block_until(lambda: condition() or self.process.poll() is not None)
        assert condition(), self.log

    def stop(self) -> None:
        """Send SIGTERM, and wait until the server has ended. It has no time limit for open responses."""
        self.process.terminate()
        self.wait_until(lambda: self.process.poll() is not None)


@contextmanager
def uvicorn(
    application: str,
    *options: str,
    workers: int = 1,
    environment: Mapping[str, str] = {},
    preload: bool = False,
    port: int = 0,
) -> Iterator[Server]:
    """Yield a server whose workers have all started.

    Args:
        application: such as "tests.integration.web.services:app".
        options: more arguments of the command.
        workers: the number of worker processes.
        environment: more environment variables. The server has a TMPDIR of its own, unless this sets one.
        preload: whether gunicorn imports the application once and forks uvicorn's workers.
        port: a `reserved_port`, for a server that is started again.
    """
    with tempfile.TemporaryDirectory(prefix="asgi-") as folder, socket.create_server(("127.0.0.1", port)) as listener:
        descriptor, log_file = listener.fileno(), Path(folder, "log")
        if preload:
            command = ["gunicorn", "--preload", "-k", "uvicorn.workers.UvicornWorker", "--bind", f"fd://{descriptor}"]
            command += ["--timeout", "600", "--graceful-timeout", "600"]
        else:
            # If a worker is killed during a health check, uvicorn notices that only when the check times out.
            command = ["uvicorn", "--fd", str(descriptor), "--no-access-log", "--timeout-worker-healthcheck", "45"]
        with log_file.open("w") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", *command, "--workers", str(workers), *options, application],
                stdout=log,
                stderr=log,
                cwd=ROOT,
                env={**os.environ, "TMPDIR": folder, "HOME": folder, **environment},
                pass_fds=[descriptor],
                start_new_session=True,
            )
        server = Server(f"http://127.0.0.1:{listener.getsockname()[1]}", process, log_file)
        listener.close()
        try:
            server.wait_until(lambda: server.log.count("Application startup complete") >= workers)
            yield server
        finally:
            with suppress(ProcessLookupError):  # the test has stopped it
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
