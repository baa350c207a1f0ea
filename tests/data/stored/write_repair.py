"""Writes `repair-1.tar.gz`: two forked journals after `calliope repair --write`, and the file that it saved.

Run it in an empty folder, with the repository on the path.
"""

import tarfile
from functools import partial
from pathlib import Path

import anyio

from replication import Node
from tests.integration.commands.repairs import WRITE, calliope, count, fork, nothing, sell


async def lost(node: Node) -> None:
    await count(node, 3)
    await sell(node, "milk")


async def main() -> None:
    await fork(nothing, partial(count, amount=20), lost)
    await calliope(f"repair {WRITE}")


if __name__ == "__main__":
    Path("till").mkdir()
    anyio.run(main)
    with tarfile.open(Path(__file__).with_name("repair-1.tar.gz"), "w:gz") as sample:
        for name in ("till/journal.db", "server.db", "lost.jsonl"):
            sample.add(name)
