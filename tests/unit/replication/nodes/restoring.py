"""Copies the journal of a replica, as a backup does."""

import shutil
from dataclasses import dataclass
from pathlib import Path

from crdts import PNCounter
from replication import Node


async def walk_on(node: Node, steps: int) -> str:
    await node.replicator.update("steps", PNCounter, lambda counter: counter.increment(steps))
    return node.journal.store.log_id


def copied(folder: Path, source: str, target: str, *ends: str) -> None:
    for end in ("", "-mark", *ends):
        shutil.copy(folder / f"{source}.db{end}", folder / f"{target}.db{end}")


@dataclass(frozen=True)
class Noted:
    text: str
