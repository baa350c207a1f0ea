"""Whatever happens to a node and to its copy, a mirror that has caught up has what the node shows."""

from contextlib import suppress
from functools import partial
from random import Random

import anyio
import pytest

from crdts import ORSet, Text
from replication import ReplicationError
from replication import node as node_module
from replication.keys.following import key_changes, mirror
from replication.keys.machinery import KeyMachinery
from tests.simulation.node_stories import copy_of
from tests.unit.replication.keys.copies import Copy, shown
from tests.unit.replication.nodes.operation.clusters import Cluster, in_virtual_time

pytestmark = pytest.mark.slow

KEYS = [*[f"r/{number}" for number in range(9)], "other"]


class Story:
    """The node `a` has a mirror, and `b` is its peer. Logs are compacted at once, so restores need snapshots."""

    def __init__(self, cluster: Cluster, random: Random, tasks) -> None:
        self.cluster, self.random, self.tasks = cluster, random, tasks
        self.copy = Copy()
        self.copies = [{}]

    async def begin(self) -> None:
        await self.cluster.start("b")
        await self._start()
        self.backups = [copy_of(self.cluster.stores["a"])]

    async def _start(self) -> None:
        node = await self.cluster.start("a", "b")
        self.mirror = node.replicator.mirror("r/", self.copy)
        self.tasks.start_soon(self.mirror.run)

    async def _start_again(self, disk, rows) -> None:
        """Kill the node: neither its journal nor its copy gets anything more."""
        self.copy = Copy(rows)
        await self.cluster.stop("a")
        self.cluster.stores["a"] = disk
        await self._start()

    async def write(self) -> None:
        keys, key = self.cluster.nodes[self.random.choice("ab")].replicator, self.random.choice(KEYS)
        number = self.random.randrange(4)
        with suppress(ReplicationError):
            match self.random.choice(["add", "add", "add", "remove", "text", "delete", "expire"]):
                case "add":
                    await keys.update(key, ORSet, lambda value: value.add(number))
                case "remove":
                    await keys.update(key, ORSet, lambda value: value.discard(number))
                case "text":
                    await keys.update(key, Text, lambda value: value.insert(0, str(number)))
                case "delete":
                    await keys.delete(key)
                case "expire":
                    await keys.expire(key, [None, 1, 10, 60][number])

    async def wait(self) -> None:
        await anyio.sleep(self.random.choice([0.001, 1, 5, 30]))

    async def cut_or_heal(self) -> None:
        if self.random.random() < 0.4:
            self.cluster.part("a", "b")
        else:
            self.cluster.network.heal()

    async def back_up(self) -> None:
        self.backups.append(copy_of(self.cluster.stores["a"]))
        self.copies.append(dict(self.copy.rows))

    async def kill(self) -> None:
        await self._start_again(copy_of(self.cluster.stores["a"]), self.copy.rows)

    async def restore_journal(self) -> None:
        await self._start_again(self.random.choice(self.backups), self.copy.rows)

    async def restore_copy(self) -> None:
        await self._start_again(copy_of(self.cluster.stores["a"]), self.random.choice(self.copies))

    async def fill_copy(self) -> None:
        self.copy.room = self.random.randrange(3)

    async def check(self) -> None:
        self.copy.room, keys = None, self.cluster.nodes["a"].replicator
        space = keys._machinery.keys

        async def at_the_node():
            return await shown(keys, "r/"), self.cluster.stores["a"].vector, space.awaits_first_sync()

        while True:  # until nothing has arrived during the comparison
            expected, _, is_behind = before = await at_the_node()
            await self.mirror.catch_up()
            values = self.copy.values
            if before == await at_the_node():
                break
        if is_behind:  # the copy keeps the keys that a restored journal knows nothing of
            values = {key: value for key, value in values.items() if (await space.look(key)).entries}
        assert values == expected


@pytest.mark.parametrize("seed", range(12))
@in_virtual_time
async def test_the_copy_has_what_the_node_shows(cluster, monkeypatch, seed):
    def wall_clock() -> int:
        return int((1_800_000_000 + anyio.current_time()) * 1e6)

    options = {"wall_clock": wall_clock, "log_kept_bytes": 0, "cached_keys_max": [2, 1_000][seed % 2]}
    monkeypatch.setattr(node_module, "KeyMachinery", partial(KeyMachinery, **options))
    monkeypatch.setattr(mirror, "PAGE_KEYS", 4)
    monkeypatch.setattr(mirror, "DENSE_KEYS_MIN", 2)
    monkeypatch.setattr(key_changes, "WRITTEN_KEYS_MAX", 2)
    random = Random(seed)
    async with anyio.create_task_group() as tasks:
        story = Story(cluster, random, tasks)
        await story.begin()
        steps = {story.write: 16, story.wait: 5, story.check: 3, story.cut_or_heal: 2, story.back_up: 1, story.kill: 1}
        steps |= {story.restore_journal: 1, story.restore_copy: 1, story.fill_copy: 1}
        for step in random.choices([*steps], [*steps.values()], k=100):
            await step()

        story.copy.room = None
        cluster.network.heal()
        await anyio.sleep(200)
        assert story.copy.values == await shown(cluster.nodes["b"].replicator, "r/")  # without a call of `catch_up`
        tasks.cancel_scope.cancel()
