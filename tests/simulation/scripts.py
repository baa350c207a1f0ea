"""Plays a written script on a simulated cluster whose keys expire."""

import anyio

from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication.transports.memory import MemoryNetwork
from tests.simulation.node_stories import NAMES, Machine, Story, run

PERIOD = 30


class Script(Story):
    """Runs a function with some machines, of which each dials those before it."""

    def __init__(self, script, size):
        super().__init__(0, collects_eagerly=False)
        self._script, self._size = script, size

    async def tell(self):
        async with MemoryNetwork() as self.network, anyio.create_task_group() as self.tasks:
            for number, name in enumerate(NAMES[: self._size]):
                self.machines.append(Machine(name, self, MemoryStore()))
                self.machines[-1].peers = NAMES[:number]
            await self._script(self, *self.machines)
            self.tasks.cancel_scope.cancel()

    async def expiring_cart(self, *running):
        for machine in running:
            await machine.start()
        await anyio.sleep(3)
        await add(running[0], "milk")
        await running[0].node.replicator.expire("cart", PERIOD)
        await anyio.sleep(3)

    async def assert_kept(self):
        await self.converge()
        for machine in self.machines:
            assert "milk" in await cart(machine)


def play(size):
    """Return a decorator that runs a script at once."""
    return lambda script: run(Script(script, size), 0)


async def add(machine, item):
    await machine.node.replicator.update("cart", ORSet, lambda cart: cart.add(item))


async def cart(machine):
    return (await machine.node.replicator.get("cart", ORSet)).value
