"""Run a temporary NATS server with JetStream that ends with the process that started this one.

    python -m examples.demo.nats_process FOLDER

The program prints a line with a JSON object that contains the URL of the server. When standard input closes, it kills
the server, because its data is no longer needed.
"""

import json
import subprocess
import sys
import time
from pathlib import Path

from examples.demo.stores import nats_server

START_SECONDS = 30.0
"""How long the server may take to start."""


def main(folder: Path) -> None:
    """Run the server until standard input closes."""
    folder.mkdir(exist_ok=True)
    program = nats_server() or "nats-server"
    with (folder / "log").open("wb") as log:
        server = subprocess.Popen(
            [program, "-js", "-sd", folder / "data", "-a", "127.0.0.1", "-p", "-1", "--ports_file_dir", folder],
            stdout=log,
            stderr=log,
        )
    try:
        sys.stdout.write(json.dumps({"ready": _address(folder, server)}) + "\n")
        sys.stdout.flush()
        sys.stdin.read()
    finally:
        server.kill()
        server.wait()


def _address(folder: Path, server: subprocess.Popen[bytes]) -> str:
    """Wait until the server has written its address, and return the URL."""
    give_up_at = time.monotonic() + START_SECONDS
    while time.monotonic() < give_up_at and server.poll() is None:
        for file in folder.glob("*.ports"):
            try:
                return str(json.loads(file.read_text())["nats"][0])
            except json.JSONDecodeError, LookupError:
                break  # the server is still writing this file
        time.sleep(0.02)
    raise SystemExit((folder / "log").read_text()[-2000:])


if __name__ == "__main__":
    main(Path(sys.argv[1]))
