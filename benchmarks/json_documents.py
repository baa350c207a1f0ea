"""Saving one changed leaf of a nested document: a `Json` beside Automerge and Loro."""

import asyncio
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import BYTES, MILLISECONDS, Benchmark, Contender, Table, Unit, compare
from benchmarks.peers import installed
from crdts import Json, UndoHistory
from replication import Node
from replication.records import Records

ITEMS = 950
"""So many items have about 50 kB as JSON."""

SAVES = 20

RECORDS = 10
"""How many records take turns."""

_PEERS = ("automerge_json", "loro_json")
_GROWTH = Unit("times the CPU", lower_is_better=True)


@dataclass
class _Task:
    id: int
    title: str
    done: bool


@dataclass
class _Board:
    items: Annotated[list[_Task], Json]


def saving_a_leaf(setting: Setting) -> Table:
    """Measure the CPU time of reading a document, changing one leaf, and getting the bytes to send."""
    items = _items(setting.count(ITEMS, SAVES))
    peers = [(peer.NAME, peer.Document(items)) for peer in installed(*_PEERS)]
    on_node = setting.in_folder(lambda folder: asyncio.run(_on_node(folder, items)))
    in_record = setting.in_folder(lambda folder: asyncio.run(_in_records(folder, items, 1)))
    in_records = setting.in_folder(lambda folder: asyncio.run(_in_records(folder, items, RECORDS)))
    return compare(
        setting,
        f"Saving one changed leaf of a document of {_kilobytes(items)}",
        MILLISECONDS,
        [
            Contender("crdts: Json.value, then Json.set", partial(_cpu, _ours(items), len(items)), bound=10),
            Contender("the same on a node with SQLite: get, then update", on_node),
            Contender("the bare type with a step of undo", partial(_cpu, _with_undo(items), len(items))),
            Contender("a field of one record: edit, then a query", in_record),
            Contender(f"the same, in {RECORDS} records in turn", in_records),
            *(Contender(f"{name}: read all, put", partial(_cpu, _reading(each), len(items))) for name, each in peers),
            *(Contender(f"{name}: only put", partial(_cpu, each.change, len(items))) for name, each in peers),
        ],
        "CPU time. Ours is given the whole document, and finds the change. The others are told the leaf.",
    )


def bytes_of_a_leaf(setting: Setting) -> Table:
    """Measure the bytes that a replica sends for one changed leaf."""
    items = _items(setting.count(ITEMS, SAVES))
    changes = {peer.NAME: peer.Document(items).change for peer in installed(*_PEERS)}

    def size(change: Callable[[int, str], bytes]) -> float:
        return len(change(len(items) // 2, "A new title"))

    return compare(
        setting.once(),
        f"Sending one changed leaf of a document of {_kilobytes(items)}",
        BYTES,
        [
            Contender("crdts: Json.set", partial(size, _ours(items)), bound=150),
            *(Contender(name, partial(size, change)) for name, change in changes.items()),
        ],
    )


def ten_times_the_document(setting: Setting) -> Table:
    """Measure how the time of a save grows with the document."""
    count = setting.count(ITEMS, SAVES)
    small, large = _ours(_items(count)), _ours(_items(10 * count))
    return compare(
        setting,
        "Saving one changed leaf of a document that is ten times as large",
        _GROWTH,
        [Contender("crdts: Json", lambda: _cpu(large, 10 * count) / _cpu(small, count), bound=12)],
    )


def _items(count: int) -> list[dict[str, Any]]:
    return [{"id": number, "title": f"Task number {number}", "done": False} for number in range(count)]


def _kilobytes(items: list[dict[str, Any]]) -> str:
    return f"{len(json.dumps({'items': items})) / 1000:.0f} kB"


def _save(document: Json, index: int, title: str) -> bytes:
    data = document.value
    data["items"][index]["title"] = title
    operation = document.set(data)
    if operation is None:
        raise RuntimeError("the save has changed nothing")
    return operation.to_bytes()


def _document(items: list[dict[str, Any]]) -> Json:
    document = Json("laptop")
    document.use_time(time.time)
    document.set({"items": items})
    _save(document, 0, "First")  # the first read builds the view that later reads update
    return document


def _ours(items: list[dict[str, Any]]) -> Callable[[int, str], bytes]:
    return partial(_save, _document(items))


def _with_undo(items: list[dict[str, Any]]) -> Callable[[int, str], None]:
    history = UndoHistory(document := _document(items))

    def save(index: int, title: str) -> None:
        with history.step():
            _save(document, index, title)

    return save


def _reading(peer: Any) -> Callable[[int, str], object]:
    return lambda index, title: (peer.read(), peer.change(index, title))


def _edits(count: int) -> list[tuple[int, str]]:
    return [(number * count // SAVES, f"Title {time.monotonic_ns()}") for number in range(SAVES)]


def _cpu(change: Callable[[int, str], object], count: int) -> float:
    """Return the milliseconds of CPU time for one change."""
    edits, began = _edits(count), time.process_time()
    for index, title in edits:
        change(index, title)
    return 1000 * (time.process_time() - began) / SAVES


async def _on_node(folder: Path, items: list[dict[str, Any]]) -> float:
    async with Node.open(folder / "node.db", replica_id="laptop") as node:
        keys = node.replicator
        await keys.update("tasks", Json, lambda document: document.set({"items": items}))
        await keys.get("tasks", Json)
        edits, began = _edits(len(items)), time.process_time()
        for index, title in edits:
            document = await keys.get("tasks", Json)
            _save(document, index, title)
            await keys.update("tasks", document)
        return 1000 * (time.process_time() - began) / SAVES


async def _in_records(folder: Path, items: list[dict[str, Any]], count: int) -> float:
    async with (
        Node.open(folder / "node.db", replica_id="laptop") as node,
        Records.open(node, folder / "index.db") as records,
    ):
        boards = await records.collection("boards", _Board)
        ids = [await boards.insert(_Board([_Task(**item) for item in items])) for _ in range(count)]

        async def save(record_id: str, index: int, title: str) -> None:
            async with boards.edit(record_id) as board:
                board.items[index].title = title
            await records.sql("SELECT count(*) FROM boards")  # waits for the index, whose work belongs to the edit

        for record_id in ids:
            await save(record_id, 0, "First")  # as for the bare type
        edits, began = _edits(len(items)), time.process_time()
        for number, (index, title) in enumerate(edits):
            await save(ids[number % count], index, title)
        return 1000 * (time.process_time() - began) / SAVES


BENCHMARKS: tuple[Benchmark, ...] = (saving_a_leaf, bytes_of_a_leaf, ten_times_the_document)
