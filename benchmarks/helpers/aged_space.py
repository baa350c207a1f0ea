"""`AgedSpace`: a hub with one space, as after months in which each device has rebooted daily without a mark file.

So many real starts would take hours. So the ended logs, their checksums and the members are put into closed journals.
The logs have changed no key and no stream. Two devices are real; each of the others was last seen during the last day.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import msgspec

from calliope import Journal
from calliope.stores.versioned import CHECKSUM_BYTES, Item, Versioned, log_entry
from crdts import GCounter, VersionVector
from crdts.causality.large_vector import with_difference
from replication import Node
from replication.core.effects import Effects, Remember
from replication.core.forks.checksums import Checksums
from replication.core.messages import ChecksumRun
from replication.spaces import Hub

SPACE = "shop"
PATIENCE_SECONDS = 300.0


class AgedSpace:
    """The files of a hub and its devices.

    Args:
        folder: an empty folder.
        device_count: how many devices the space has.

    Attributes:
        names: those of all devices.
        real: those of the two devices that have a journal.
    """

    def __init__(self, folder: Path, device_count: int) -> None:
        self.folder = folder
        self.names = [f"tablet-{number:03}" for number in range(device_count)]
        self.real = self.names[:2]
        self._secrets: dict[str, str] = {}
        self._random = Random(1)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[Hub]:
        """Run the hub during a block."""
        async with Hub.open(self.folder / "hub", listen="127.0.0.1:0") as hub:
            yield hub

    def device(self, hub: Hub, name: str) -> Node:
        """Return the node of a real device."""
        journal, secret = self.folder / f"{name}.db", self._secrets[name]
        return Node.open(journal, cluster=SPACE, replica_id=name, secret=secret, peers=[hub.address])

    def registry_bytes(self) -> int:
        """Return the size of the hub's registry."""
        return sum(each.stat().st_size for each in self.folder.glob("hub/registry.db*"))

    async def build(self, log_count: int) -> None:
        """Make the space, with so many ended logs."""
        async with self.serving() as hub:
            await hub.registry.add_space(SPACE)
            for name in self.names:
                self._secrets[name] = await hub.registry.add_device(SPACE, name)
            for name in self.real * 2:
                async with self.device(hub, name) as node:
                    await sell(node)
        ended = self._new_logs(log_count)
        runs = [ChecksumRun(log_id, last, self._random.randbytes(CHECKSUM_BYTES)) for log_id, last in ended.items()]
        for file in [*self.folder.glob("hub/spaces/*/journal.db"), *self.folder.glob("*.db")]:
            await self._age(file, ended, runs)
        async with self.serving() as hub, hub.space(SPACE) as space:
            row, held = await hub.registry.tables.space(SPACE), space.node.journal.store.vector
            assert row is not None
            newest = [*ended][-len(self.names) :]
            for place, name in enumerate(self.names[len(self.real) :]):
                hub.registry.sightings.note(row.id, name, with_difference(held, dict.fromkeys(newest[place:], 0)))

    async def reboot_others(self, node: Node, count: int) -> None:
        """Give the hub's node one entry in each of so many new logs."""
        items = (Item("Booted", 1, b"\x80"),)
        await node.journal.store.receive(
            [
                log_entry(log_id, 1, "events", [Versioned(f"boot-{log_id}", log_id, 1, {}, 1, None, (), {}, items)], 0)
                for log_id in self._new_logs(count)
            ]
        )

    def _new_logs(self, count: int) -> dict[str, int]:
        random, names = self._random, self.names[len(self.real) :]
        incarnations = enumerate(random.sample(range(2**32), count))
        return {f"{names[place % len(names)]}~{each:08x}": random.randint(1, 999) for place, each in incarnations}

    async def _age(self, file: Path, ended: dict[str, int], runs: list[ChecksumRun]) -> None:
        async with Journal.open(file) as journal:
            store, effects = journal.store, Effects()
            facts = await store.remembered()
            checksums = Checksums(facts, store.log_tail.position)
            checksums.learn(runs)
            checksums.save(store.log_tail.position, effects)
            members = msgspec.msgpack.decode(facts["members"]) | dict.fromkeys(self.names[len(self.real) :], "")
            for each in [*effects.persist, Remember("members", msgspec.msgpack.encode(members))]:
                assert isinstance(each, Remember)
                await store.remember(each.name, each.fact)
            await store.install_snapshot(VersionVector(ended))


async def sell(node: Node) -> None:
    """Change a key, and wait until the hub holds that."""
    await node.replicator.update("sales", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)
