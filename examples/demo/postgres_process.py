"""Run a temporary PostgreSQL server that ends with the process that started this one.

    python -m examples.demo.postgres_process FOLDER

The program prints a line with a JSON object that contains the URL of the server. When standard input closes, it stops
the server without a checkpoint, because its data is no longer needed.
"""

import json
import sys
from pathlib import Path

from examples.demo.postgres_server import PostgresServer


def main(folder: Path) -> None:
    """Run the server until standard input closes."""
    server = PostgresServer(folder)
    server.start()
    try:
        sys.stdout.write(json.dumps({"ready": server.url}) + "\n")
        sys.stdout.flush()
        sys.stdin.read()
    finally:
        server.stop()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
