"""A task board on three replicas. While all are offline, Ana and Ben move one card, and Cleo edits it.

    python -m examples.task_board

The board is a `Tree`: its top nodes are the columns, and their children are the cards. After they connect, all three
replicas show the card once, in the column of the later move, and with Cleo's edit.
"""

import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio

from crdts import LWWMap, Tree
from replication import Node

Board = Tree[dict[str, str]]


def set_up(board: Board) -> None:
    for column in ("todo", "doing", "done"):
        board.add(column)
    for card, title in (("card-1", "Paint the fence"), ("card-2", "Buy brushes")):
        board.add(card, "todo")
        set_title(board, card, title)


def set_title(board: Board, card: str, title: str) -> None:
    board.update(card, LWWMap, lambda fields: fields.assign("title", title))


def show(person: str, board: Board) -> None:
    columns = []
    for column in board.children():
        titles = [board.part(card)["title"] for card in board.children(column)]
        columns.append(f"{column}: {', '.join(titles) or '-'}")
    print(f"  {person:5}", " | ".join(columns))


@asynccontextmanager
async def connected(folder: Path) -> AsyncIterator[list[Node]]:
    """Open the three replicas, and connect them."""
    async with (
        Node.open(folder / "ana.db", replica_id="ana", listen="127.0.0.1:0") as ana,
        Node.open(folder / "ben.db", replica_id="ben", peers=[ana.address]) as ben,
        Node.open(folder / "cleo.db", replica_id="cleo", peers=[ana.address]) as cleo,
    ):
        yield [ana, ben, cleo]


async def show_everywhere(nodes: list[Node]) -> None:
    """Wait until each replica has the changes of the other two, and print its board."""
    for node in nodes:
        await node.wait_until_held(3, timeout=60)
    for node in nodes:
        show(node.replica_id, await node.replicator.get("board", Tree))


async def change_offline(folder: Path, person: str, change: Callable[[Board], object]) -> None:
    """Change the board of one person while no other replica runs."""
    async with Node.open(folder / f"{person}.db", replica_id=person) as node:
        await node.replicator.update("board", Tree, change)
        show(person, await node.replicator.get("board", Tree))


async def main(folder: Path) -> None:
    print("Ana sets up the board:")
    async with connected(folder) as nodes:
        await nodes[0].replicator.update("board", Tree, set_up)
        await show_everywhere(nodes)

    print("Offline, Ana and then Ben move the first card, and Cleo edits it:")
    await change_offline(folder, "ana", lambda board: board.move("card-1", "doing"))
    await change_offline(folder, "ben", lambda board: board.move("card-1", "done"))
    await change_offline(folder, "cleo", lambda board: set_title(board, "card-1", "Paint the fence blue"))

    print("Connected again:")
    async with connected(folder) as nodes:
        await show_everywhere(nodes)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        anyio.run(main, Path(temporary))
