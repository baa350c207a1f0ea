"""A real Tinyproxy, as a company has one between its network and the internet, from this machine's package."""

import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.helpers.ports import reserved_port

STARTING_SECONDS = 60.0


@contextmanager
def tinyproxy(*settings: str) -> Iterator[int]:
    """Yield the port of a proxy on 127.0.0.1. `settings` are further lines of its configuration."""
    program = shutil.which("tinyproxy")
    assert program, "install Tinyproxy, such as with `apt-get install tinyproxy-bin`"
    with reserved_port() as port, tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as log:
        file = Path(folder) / "tinyproxy.conf"
        file.write_text("\n".join([f"Port {port}", "Listen 127.0.0.1", "Timeout 600", *settings, ""]))
        with subprocess.Popen([program, "-d", "-c", file], stdout=log, stderr=log) as process:
            try:
                deadline = time.monotonic() + STARTING_SECONDS
                while not _accepts(port):
                    assert process.poll() is None, os.pread(log.fileno(), 4096, 0).decode()
                    assert time.monotonic() < deadline, "Tinyproxy did not start"
                    time.sleep(0.01)
                yield port
            finally:
                process.kill()


def _accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
