"""`PostgresServer`: a temporary server from this machine's PostgreSQL, for the demonstration and for the tests."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

HOW_TO_INSTALL = "install PostgreSQL, such as with `apt-get install postgresql`, and put its `initdb` on the PATH"

STOPPING_SECONDS = 60.0

NO_GROUP = 65534
"""The group that Debian calls "nogroup" and others "nobody"."""


def postgres_programs() -> Path | None:
    """Return the folder of `initdb` and `pg_ctl`, or None. Debian and Ubuntu keep it off the PATH."""
    if found := shutil.which("initdb"):
        return Path(found).resolve().parent
    installed = Path("/usr/lib/postgresql").glob("*/bin/initdb")
    return max((each.parent for each in installed), key=lambda folder: float(folder.parent.name), default=None)


class PostgresServer:
    """Creates the files of a server that listens only on a socket in its folder, and asks for no password.

    PostgreSQL refuses to run as root. So for root, the server runs as the user "nobody", which may then pass through
    the parent of `folder`. With the folder of a stopped server as `template`, it copies those files, which is faster.
    Both servers then have one system identifier.

    Attributes:
        url: where the server is, the same after each start.
        folder: where its files are.

    Raises:
        RuntimeError: PostgreSQL is not installed, or failed.
    """

    def __init__(self, folder: Path, template: Path | None = None) -> None:
        programs = postgres_programs()
        if programs is None:
            raise RuntimeError(f"no PostgreSQL server was found: {HOW_TO_INSTALL}")
        self._programs = programs
        self.folder = folder
        self.url = f"postgresql://postgres:@/postgres?host={folder}"
        self._user: dict[str, Any] = {}
        folder.mkdir(mode=0o700)
        if os.geteuid() == 0:
            self._user = {"user": "nobody", "group": NO_GROUP, "extra_groups": []}
            shutil.chown(folder, "nobody")
            folder.parent.chmod(folder.parent.stat().st_mode | 0o001)
        if template is None:
            self._run("initdb", "--auth=trust", "--encoding=UTF8", "--locale=C", "--username=postgres", "--no-sync")
        else:
            subprocess.run(["cp", "-a", f"{template}/.", folder], check=True)  # keeps the owner
        with (folder / "postgresql.conf").open("a") as settings:
            settings.write(f"listen_addresses = ''\nunix_socket_directories = '{folder}'\n")

    @property
    def process_id(self) -> int:
        """The id of the server's main process."""
        return int((self.folder / "postmaster.pid").read_text().partition("\n")[0])

    def start(self) -> None:
        """Start the server with the data that it has, unless it runs. Return when it accepts connections."""
        if self._run("pg_ctl", "status", must_succeed=False) != 0:
            self._run("pg_ctl", "start", "--wait", f"--log={self.folder / 'log'}")

    def stop(self) -> None:
        """End the server without a checkpoint. Unlike SIGKILL, this frees its shared memory."""
        os.kill(self.process_id, signal.SIGQUIT)
        deadline = time.monotonic() + STOPPING_SECONDS
        while (self.folder / "postmaster.pid").exists():  # the server deletes this file last
            if time.monotonic() > deadline:
                raise TimeoutError(f"PostgreSQL in {self.folder} did not stop within {STOPPING_SECONDS:g} seconds")
            time.sleep(0.01)

    def _run(self, program: str, *arguments: str, must_succeed: bool = True) -> int:
        command = [self._programs / program, f"--pgdata={self.folder}", *arguments]
        result = subprocess.run(command, cwd="/", capture_output=True, text=True, check=False, **self._user)
        if must_succeed and result.returncode != 0:
            log = self.folder / "log"
            raise RuntimeError(f"{program} failed: {result.stderr}{log.read_text()[-2000:] if log.exists() else ''}")
        return result.returncode
