"""Whole nodes in virtual time, with the WebSocket transport and its default limits. Each link passes a relay."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import anyio
import pytest

from calliope.personal.key_file import KeyFile
from calliope.stores.memory import MemoryStore
from replication import Node, Settings
from replication import node as node_module
from replication.engine.engine import Engine
from replication.keys.machinery import KeyMachinery
from replication.transports.websocket import WebSocketTransport
from tests.integration.lines.virtual_sockets import Relay, now, relay_to
from tests.simulation.node_stories import Machine, Story

YEAR_2027 = 1_800_000_000


class Cluster(Story):
    """Nodes that reach each other only over the links that a test makes.

    Attributes:
        relays: by the node that dials and the node that listens.
        ahead: by how many seconds the wall clock of each node is ahead.
    """

    def __init__(self, stack: AsyncExitStack) -> None:
        super().__init__(1, collects_eagerly=False)
        self.relays: dict[tuple[str, str], Relay] = {}
        self.ahead: dict[str, float] = {}
        self.named: dict[str, Machine] = {}
        self._stack = stack
        self._starting, self._listens = "", False

    def __getitem__(self, name: str) -> Node:
        return self.named[name].node

    def transport_of(self, machine: Machine) -> WebSocketTransport:
        listen = "127.0.0.1:0" if self._listens else None
        return WebSocketTransport(machine.name, cluster="calliope", listen=listen, secret="secret")

    def replicator(self, *arguments: Any, **options: Any) -> KeyMachinery:
        name = self._starting
        return KeyMachinery(
            *arguments, wall_clock=lambda: int((YEAR_2027 + now() + self.ahead.get(name, 0)) * 1e6), **options
        )

    async def start(
        self, name: str, *peers: str, listens: bool = False, keys: KeyFile | None = None, **settings: Any
    ) -> Node:
        """Start a node with an empty journal, and give it time to meet its peers."""
        self.named[name] = machine = Machine(name, self, MemoryStore())
        machine.key_store = keys
        self.machines.append(machine)
        for peer in peers:
            relay = relay_to(self[peer].address, idle_seconds=60)
            self.relays[name, peer] = await self._stack.enter_async_context(relay)
        machine.peers = [self.relays[name, peer].address for peer in peers]
        self.settings, self._starting, self._listens = Settings(**settings), name, listens
        await machine.start()
        await asyncio.sleep(3)
        return machine.node

    async def star(self, *devices: str, **settings: Any) -> None:
        """Start devices and a "hub" that asks for quiet connections, and wait until they are idle."""
        await self.start("hub", listens=True, **{"quiet": True, **settings})
        for device in devices:
            await self.start(device, "hub")
        await asyncio.sleep(30)

    def kill(self, *diallers: str, are_dead: bool = True) -> None:
        """Let nothing pass on the links that some nodes have dialled."""
        for (dialler, _), relay in self.relays.items():
            if dialler in diallers:
                relay.is_dead = are_dead

    async def states(self, name: str) -> dict[str, str]:
        return {member.replica_id: member.state for member in (await self[name].members())[1:]}

    async def chunks(self, name: str, seconds: float) -> list[int]:
        """Wait, and return the sizes of what has passed meanwhile between a node and the hub."""
        relay = self.relays[name, "hub"]
        relay.chunks.clear()
        await asyncio.sleep(seconds)
        return list(relay.chunks)


@asynccontextmanager
async def cluster() -> AsyncIterator[Cluster]:
    with pytest.MonkeyPatch.context() as patch:
        async with AsyncExitStack() as stack:
            nodes = Cluster(stack)
            nodes.prepare(patch, asyncio.get_running_loop())
            patch.setattr(node_module, "KeyMachinery", nodes.replicator)
            # Nodes name no address, like a hub. So none dials around the relays.
            patch.setattr("replication.transports.websocket._reachable", lambda address, host: "")
            patch.setattr(Engine, "listens_at", lambda engine, address: None)
            async with anyio.create_task_group() as nodes.tasks:
                yield nodes
                for machine in nodes.machines:
                    await machine.stop()
