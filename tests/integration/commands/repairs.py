"""Real forks of a till and a server, for the tests of `calliope repair`."""
# ruff: noqa: ASYNC240 - the files are small, and nothing announces these states

import json
import shutil
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import anyio
from click.testing import CliRunner, Result

from calliope import Journal, event
from calliope.personal import Personal
from crdts import PNCounter
from replication import Node
from replication.commands.application import application
from replication.core.forks import checksums, seams

PATIENCE_SECONDS = 60.0
WRITE = "till/journal.db server.db --save lost.jsonl --write"

Work = Callable[[Node], Awaitable[object]]


@event("repair.sold")
@dataclass
class Sold:
    item: str


@event("repair.joined")
@dataclass
class Joined:
    member_id: str
    email: Annotated[str, Personal("member_id")]


async def calliope(line: str) -> Result:
    return await anyio.to_thread.run_sync(
        partial(CliRunner().invoke, application, line.split(), catch_exceptions=False)
    )


def saved(kind: str) -> dict[str, dict[str, Any]]:
    lines = map(json.loads, Path("lost.jsonl").read_text().splitlines())
    return {line["name"]: line for line in lines if line["kind"] == kind}


def till(**options: Any) -> Node:
    return Node.open("till/journal.db", replica_id="till", mark_file="till/mark", local=["drawer"], **options)


def server(**options: Any) -> Node:
    return Node.open("server.db", replica_id="server", listen="127.0.0.1:0", **options)


async def nothing(node: Node) -> None:
    pass


async def count(node: Node, amount: int, key: str = "cash") -> None:
    await node.replicator.update(key, PNCounter, lambda cash: cash.increment(amount))


async def sell(node: Node, item: str, **options: Any) -> None:
    await node.journal.replicated_event_stream("sales", Sold, replica_id=node.replica_id, follows="observed").persist(
        Sold(item), **options
    )


async def sold(node: Node) -> list[str]:
    sales = node.journal.replicated_event_stream("sales", Sold, replica_id="reader")
    return [each.item async for each in sales.query()]


async def kept_value(key: str) -> Any:
    async with server() as node:
        value = await node.replicator.find(key)
        return None if value is None else value.value


async def fork(common: Work, kept: Work, lost: Work, *, removes: bool = True, keys: bool = False) -> None:
    """Put back an image of the till's disk with its mark. The till writes before the image, after it, and again."""
    own: dict[str, Any] = {"keys": "till/keys.db"} if keys else {}
    async with server(keys="server-keys.db" if keys else None) as hub:
        for work in (common, kept):
            async with till(peers=[hub.address], **own) as node:
                await count(node, 1, "starts")
                await work(node)
                await node.wait_until_held(2, PATIENCE_SECONDS)
            if work is common and not Path("image").exists():
                shutil.copytree("till", "image")
        shutil.rmtree("till")
        shutil.copytree("image", "till")
        async with till(offline=True, **own) as node:
            await lost(node)
        if removes:
            await hub.remove("till")


async def compact(path: str, *, keeps_checksums: bool = True) -> None:
    """Do what a node does once its log is long, and what its ring of checksums does much later."""
    replica_id = "server" if "server" in path else "till"
    async with Node.open(path, replica_id=replica_id, offline=True) as node:
        await node.replicator.checkpoint()
        store: Any = node.journal.store
        await store.forget_operations(through=store.checkpoint)
        assert store.floor
    async with Journal.open(path) as journal:
        store = journal.store
        for name in () if keeps_checksums else await store.remembered():
            if name.startswith((checksums.FACT_PREFIX, seams.FACT_PREFIX)):
                await store.remember(name, None)
