"""Starts `job_worker.py` with the code of a release."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE, Popen

from tests.integration.releases.driver import PATIENCE_SECONDS


@contextmanager
def worker(release: Path, path: Path, name: str) -> Iterator[Popen[str]]:
    """Run a worker during a block. Unless the test has killed it, it must then stop without an error."""
    command = [sys.executable, "-P", Path(__file__).with_name("job_worker.py"), path, name]
    environment = os.environ | {"PYTHONPATH": str(release)}
    with Popen(command, env=environment, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "runs\n"
            yield process
            assert process.communicate(timeout=PATIENCE_SECONDS)[1] == ""
            assert process.returncode in (0, -9)
        finally:
            process.kill()
