"""A till: a device of the hub that sells with or without a connection."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from examples.point_of_sale.shop import SPACE, Shop
from replication import Node
from replication.records import Records


@asynccontextmanager
async def opened_till(folder: Path, name: str, secret: str, hub: str) -> AsyncIterator[tuple[Node, Shop]]:
    (folder / "cache").mkdir(exist_ok=True)  # for the mark file, which no backup may include
    journal, mark = folder / f"{name}.db", folder / "cache" / f"{name}.mark"
    async with (
        Node.open(journal, replica_id=name, cluster=SPACE, secret=secret, peers=[hub], mark_file=mark) as node,
        Records.open(node, folder / f"{name}.index") as records,
    ):
        yield node, await Shop.declare(records)


async def show_status(node: Node) -> None:
    """Print the sync indicator of a till whenever it changes."""
    shown = ""
    async for status in node.watch_sync_status():
        text = f"{status.problem}, {status.entries_to_send} to send" if status.problem else "online"
        if text != shown:
            print(f"{node.replica_id}: {(shown := text)}", flush=True)
