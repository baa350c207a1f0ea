"""Starts PostgreSQL and NATS on this machine, and runs the tests of this folder under Wine.

python -m tests.windows.under_wine PYTHON [ARGUMENTS OF PYTEST]
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.helpers import nats, postgres
from tests.helpers.ports import reserved_port

ROOT = Path(__file__).parents[2]


@contextmanager
def copy_without_lazy_imports() -> Iterator[Path]:
    """Yield a copy of the project that Python 3.14 can parse. Its lines keep their numbers."""
    eager = 'with __import__("contextlib").suppress(ModuleNotFoundError): '  # not each library is installed
    with TemporaryDirectory() as folder:
        copy = shutil.copytree(ROOT, Path(folder, "project"), ignore=shutil.ignore_patterns(".*", "__pycache__"))
        for file in copy.rglob("*.py"):
            # These would load every feature, also those that Windows lacks.
            text = re.sub(r"(?m)^lazy (?=import (calliope|crdts|replication)\.)", "if False: ", file.read_text())
            file.write_text(re.sub(r"(?m)^lazy (?=from |import )", eager, text))
        yield copy


@contextmanager
def postgres_on_tcp() -> Iterator[str]:
    with reserved_port() as port, postgres.own_server() as server:
        server.stop()
        with (server.folder / "postgresql.conf").open("a") as settings:
            settings.write(f"listen_addresses = '127.0.0.1'\nport = {port}\nfsync = off\n")
        server.start()
        yield f"postgresql://postgres@127.0.0.1:{port}/postgres"


def main(python: str, *arguments: str) -> int:
    with postgres_on_tcp() as postgres_url, nats.server() as nats_url, copy_without_lazy_imports() as copy:
        servers = {"CALLIOPE_TEST_POSTGRES": postgres_url, "CALLIOPE_TEST_NATS": nats_url}
        done = subprocess.run(  # with pipes, so that Wine opens no console
            [os.path.abspath(python), "-m", "pytest", "--confcutdir=tests/windows", "tests/windows", *arguments],
            env=os.environ | servers | {"PYTHONPATH": f"Z:{copy}"},
            cwd=copy,
            input=b"",
            capture_output=True,
            timeout=1800,
        )
    sys.stdout.buffer.write(done.stdout + done.stderr)
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
