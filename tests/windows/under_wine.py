"""Starts PostgreSQL and NATS on this machine, and runs the tests of this folder under Wine.

python -m tests.windows.under_wine PYTHON [ARGUMENTS OF PYTEST]
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.helpers import nats, postgres
from tests.helpers.ports import reserved_port


@contextmanager
def postgres_on_tcp() -> Iterator[str]:
    with reserved_port() as port, postgres.own_server() as server:
        server.stop()
        with (server.folder / "postgresql.conf").open("a") as settings:
            settings.write(f"listen_addresses = '127.0.0.1'\nport = {port}\nfsync = off\n")
        server.start()
        yield f"postgresql://postgres@127.0.0.1:{port}/postgres"


def main(python: str, *arguments: str) -> int:
    with postgres_on_tcp() as postgres_url, nats.server() as nats_url:
        servers = {"CALLIOPE_TEST_POSTGRES": postgres_url, "CALLIOPE_TEST_NATS": nats_url}
        done = subprocess.run(  # with pipes, so that Wine opens no console
            [python, "-m", "pytest", "--confcutdir=tests/windows", "tests/windows", *arguments],
            env=os.environ | servers | {"PYTHONPATH": f"Z:{os.getcwd()}"},
            input=b"",
            capture_output=True,
            timeout=1800,
        )
    sys.stdout.buffer.write(done.stdout + done.stderr)
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
