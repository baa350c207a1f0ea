"""Write sample journals with the installed version of Calliope: python write_samples.py FOLDER.

`test_stored_samples.py` opens them with later versions. Run this once for a version that writes a new format, into a
folder named after its commit, and keep the old folders.
"""

import gzip
import json
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import anyio

import crdts
from calliope import Journal, event
from examples.demo.postgres_server import postgres_programs
from replication import Node
from tests.helpers import nats, postgres

POSTGRES_PROGRAMS = postgres_programs() or Path()


@event("sample.opened")
@dataclass
class Opened:
    owner: str
    limit: Decimal


@event("sample.deposited", version=2)
@dataclass
class Deposited:
    amount: int


async def write_journal(url: str) -> None:
    """Write plain and replicated streams, tags, metadata, event ids and snapshots."""
    async with Journal.open(
        url, clock=iter(range(1_700_000_000_000_000, 1_700_000_001_000_000, 1_000)).__next__
    ) as journal:
        account = journal.event_stream("account-1", Opened | Deposited)
        await account.persist(Opened("Zoë", Decimal("10.50")), tags={"new", "eu"}, event_id="opening")
        await account.persist([Deposited(number) for number in range(300)], metadata={"request": 7})
        await journal.snapshots.save_snapshot("account-1", 44_850, sequence_number=301)
        berlin = journal.replicated_event_stream(
            "product-1", Opened | Deposited, replica_id="berlin", follows="observed"
        )
        lisbon = journal.replicated_event_stream(
            "product-1", Opened | Deposited, replica_id="lisbon", follows="observed"
        )
        await berlin.persist(Deposited(1))
        await lisbon.persist([Deposited(2), Deposited(3)])


async def write_node(url: str) -> None:
    """Write keys and an event as a node, so that the journal has a replica's log and CRDT states."""
    async with Node.open(url, replica_id="berlin", listen="127.0.0.1:0") as node:
        await node.replicator.update("cart", crdts.ORSet, lambda cart: cart.add("milk"))
        await node.replicator.update("cart", crdts.ORSet, lambda cart: cart.add("tea"))
        await node.replicator.update("visits", crdts.PNCounter, lambda visits: visits.increment(5))
        await node.replicator.update("note", crdts.Text, lambda note: note.insert(0, "hello"))
        stream = node.journal.replicated_event_stream("room", Deposited, replica_id=node.replica_id, follows="observed")
        await stream.persist(Deposited(9))


def crdt_samples() -> Iterator[tuple[str, dict[str, Any]]]:
    """Give the bytes of a state, and of the operation that came last, of each type."""
    changes: dict[str, Any] = {
        "GCounter": lambda value: value.increment(3),
        "PNCounter": lambda value: value.decrement(3),
        "BoundedCounter": lambda value: value.increment(3),
        "GSet": lambda value: value.add("a"),
        "TwoPhaseSet": lambda value: value.add("a"),
        "ORSet": lambda value: value.add(("a", 1)),
        "RWSet": lambda value: value.add(b"a"),
        "EWFlag": lambda value: value.enable(),
        "DWFlag": lambda value: value.enable(),
        "LWWRegister": lambda value: value.assign({"a": 1}, timestamp=5),
        "MVRegister": lambda value: value.assign("a"),
        "LWWMap": lambda value: value.assign("key", 1.5, timestamp=5),
        "ORMap": lambda value: value.update("key", crdts.ORSet, lambda inner: inner.add("a")),
        "RGA": lambda value: value.insert(0, "a"),
        "Text": lambda value: value.insert(0, "hé"),
    }
    for name, change in changes.items():
        state = getattr(crdts, name)("berlin")
        change(state)
        operation = change(state)
        yield (
            name,
            {"state": state.to_bytes().hex(), "operation": operation.to_bytes().hex(), "value": repr(state.value)},
        )


def pack(folder: Path, target: Path) -> None:
    """Write a folder as an archive."""
    with tarfile.open(target, "w:gz") as archive:
        archive.add(folder, arcname=".")


def write_sqlite(target: Path) -> None:
    """Write a file for a journal and one for a node."""
    with tempfile.TemporaryDirectory() as folder:
        anyio.run(write_journal, f"{folder}/journal.db")
        anyio.run(write_node, f"{folder}/node.db")
        pack(Path(folder), target / "sqlite.tar.gz")


def write_postgres(target: Path) -> None:
    """Write two schemas, as SQL that `psql` reads."""
    with postgres.own_server() as server:
        anyio.run(
            write_journal, f"{server.url}&schema=journal" if "?" in server.url else f"{server.url}?schema=journal"
        )
        anyio.run(write_node, f"{server.url}&schema=node" if "?" in server.url else f"{server.url}?schema=node")
        dump = subprocess.run(
            [str(POSTGRES_PROGRAMS / "pg_dump"), "--no-owner", "--inserts", server.url], capture_output=True, check=True
        )
        (target / "postgres.sql.gz").write_bytes(gzip.compress(dump.stdout, mtime=0))


def write_nats(target: Path) -> None:
    """Write two journals, as the files of the server."""
    with tempfile.TemporaryDirectory() as folder:
        data = Path(folder) / "data"
        with nats.own_server(jetstream=None, more=f'jetstream {{ store_dir: "{data}" }}') as server:
            anyio.run(write_journal, f"{server.url}/journal")
            anyio.run(write_node, f"{server.url}/node")
        pack(data, target / "nats.tar.gz")


def main(target: Path) -> None:
    """Write all samples."""
    target.mkdir(parents=True, exist_ok=True)
    (target / "crdts.json").write_text(json.dumps(dict(crdt_samples()), indent=1, ensure_ascii=False) + "\n")
    write_sqlite(target)
    write_postgres(target)
    write_nats(target)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
