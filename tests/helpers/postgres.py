"""PostgreSQL servers for tests: a throw-away one from this machine's PostgreSQL, or the user's own."""

import os
import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from examples.demo.postgres_server import PostgresServer


@contextmanager
def server(*, waits_for_disk: bool = True) -> Iterator[str]:
    """Yield the URL of a server: the one that CALLIOPE_TEST_POSTGRES names, or a new one.

    Args:
        waits_for_disk: whether a new server syncs to disk; that only costs time unless the test covers crashes.
    """
    given = os.environ.get("CALLIOPE_TEST_POSTGRES")
    if given:
        yield given
        return
    with own_server() as running:
        if not waits_for_disk:
            with (running.folder / "postgresql.auto.conf").open("a") as settings:  # this needs no driver
                settings.write("fsync = off\n")
            os.kill(running.process_id, signal.SIGHUP)
        yield running.url


@contextmanager
def own_server(template: Path | None = None) -> Iterator[OwnServer]:
    """Yield a new server that the test may disrupt; its data are in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="calliope-pg-") as folder:
        running = OwnServer(Path(folder) / "data", template)
        running.start()
        try:
            yield running
        finally:
            running.stop()


class OwnServer(PostgresServer):
    """A server that may be killed."""

    def kill(self) -> None:
        """Kill all of its processes with SIGKILL, at once."""
        processes = self._processes()
        _send_to_all(processes, signal.SIGKILL)
        psutil.wait_procs(processes, timeout=30)

    def stop(self) -> None:
        """End it without a checkpoint, and free its shared memory.

        A killed server leaves its segments in /dev/shm and in System V until it starts again. So a server that a test
        has killed is started once more.
        """
        self.start()
        super().stop()

    def start(self, *, as_standby: bool = False) -> None:
        """Start it with the data that it has, unless it runs; a standby accepts no writes until `pg_promote()`."""
        if as_standby:
            (self.folder / "standby.signal").touch()
        super().start()

    def upgrade(self) -> None:
        """Stop it, and start it again after `pg_upgrade` to the same version, which gives it another identifier."""
        self._run("pg_ctl", "stop", "--wait")
        old = self.folder.rename(self.folder.with_name("old"))
        PostgresServer(self.folder)
        options = ["-b", self._programs, "-d", old, "-D", self.folder, "-U", "postgres", "-kN", "-o", "-F", "-O", "-F"]
        subprocess.run(
            [self._programs / "pg_upgrade", *options], cwd=old, capture_output=True, check=True, **self._user
        )
        shutil.rmtree(old)
        self.start()

    @contextmanager
    def hanging(self) -> Iterator[None]:
        """Suspend all server processes during the block: connections stay open, nothing is answered."""
        stopped = self._processes()
        _send_to_all(stopped, signal.SIGSTOP)
        try:
            yield
        finally:
            _send_to_all(stopped, signal.SIGCONT)

    def _processes(self) -> list[psutil.Process]:
        postmaster = psutil.Process(self.process_id)
        return [postmaster, *postmaster.children(recursive=True)]


def _send_to_all(processes: list[psutil.Process], number: signal.Signals) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):  # the process of a session that was just closed may end at any moment
            process.send_signal(number)


def url_of_schema(url: str, schema: str) -> str:
    """Return the URL of a journal in a schema."""
    return f"{url}{'&' if '?' in url else '?'}schema={schema}"


def new_schema() -> str:
    """Return an unused name for a schema."""
    return f"test_{secrets.token_hex(6)}"
