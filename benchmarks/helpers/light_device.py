"""A device that costs less than its hub. A whole node costs more, and so would be what a benchmark measures."""

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from benchmarks.helpers.sync_systems import Device
from calliope.runtime.recent import Recent
from calliope.stores.replica.log_state import new_node_log_id
from calliope.stores.replica_store import LogPage
from calliope.stores.versioned import LogEntry
from crdts import ORSet, VersionVector
from replication import Node
from replication.clocks import Clocks
from replication.connections.links import Links
from replication.core.effect_queue import Action, EffectQueue
from replication.core.effects import Effects, Read, Send
from replication.core.replica import ReplicaCore
from replication.engine.conversations import Conversations
from replication.transports.protocol import Transport

DEVICE_ID = "device"


async def prepared_log(count: int) -> list[LogEntry]:
    """Return the log of a real node that has added `count` elements to a set, each in an entry of its own."""
    async with Node.open("memory://", replica_id=DEVICE_ID) as node:
        entries: list[LogEntry] = []
        store = node.journal.store
        for number in range(count):
            have = store.vector
            await node.replicator.update("items", ORSet, partial(ORSet.add, element=f"item {number}"))
            entries += (await store.read_log(have=have, after=number, bytes_max=2**20)).entries  # before compaction
    if len(entries) != count:
        raise AssertionError(f"{count} writes have made {len(entries)} log entries; expected one for each")
    return entries


class LightDevice(Device):
    """The transport, dialling, protocol core and gossip rounds of a node, without its journal and its keys.

    It must be the only writer of its space.

    Args:
        transport: returns a new transport with the name of the space and the secret of `DEVICE_ID`.
        log: the entries that it can write; see `prepared_log`.

    Attributes:
        is_served: set when the hub has said what the space holds.
        links: its connections, once it runs.
    """

    def __init__(self, transport: Callable[[], Transport], log: Sequence[LogEntry] = ()) -> None:
        super().__init__()
        self._transport, self._log = transport, log
        self._log_id = log[0].log_id if log else new_node_log_id(DEVICE_ID)
        self._core = ReplicaCore(
            DEVICE_ID,
            log_id=self._log_id,
            fresh_log_id=self._log_id,
            vector=VersionVector(),
            floor=VersionVector(),
            head=0,
            facts={},
            random=Random(0),
            now=time.monotonic(),
            expected=2,
        )
        self._core.start(time.monotonic())
        self._effects = EffectQueue(self._core, time.monotonic, self._act)
        self._conversations = Conversations(self._core, time.monotonic, self._do, self._effects.forget, Recent(1))
        self._conversations.on_report = self._hear
        self._next_round: asyncio.TimerHandle | None = None
        self.is_served = asyncio.Event()
        self.links: Links

    async def run(self, address: str) -> None:
        clocks = Clocks(lambda: time.time_ns() // 1000, time.monotonic)
        serve = partial(self._conversations.serve, clocks=clocks)
        self.links = Links(self._transport(), DEVICE_ID, serve, addresses=[address])
        await self.links.run()

    async def send_from(self, first: int) -> None:
        if len(self.written_at) > len(self._log):
            raise AssertionError(f"only {len(self._log)} writes were prepared")
        entries = self._log[first : len(self.written_at)]
        self._do(self._core.persisted(time.monotonic(), list(enumerate(entries, first + 1))))

    def _hear(self, peer: str, _is_urgent: bool) -> None:
        if peer in self._conversations.outboxes:  # otherwise the connection has ended
            self.is_served.set()
            if (held := self._core.peer_reports.vector_of(peer)) is not None:
                self.confirm(held[self._log_id])

    def _do(self, effects: Effects) -> None:
        self._effects.add(effects)
        while self._effects.next() is not None:
            self._effects.stored()
        if self._next_round is None:
            delay = max(self._core.next_tick - time.monotonic(), 0) or self._core.settings.gossip_interval_seconds
            self._next_round = asyncio.get_running_loop().call_later(delay + 0.001, self._gossip)

    def _gossip(self) -> None:
        """Run a round. As on the quiet connection of a node, the rounds rest when there is nothing to exchange."""
        self._next_round, effects = None, self._core.tick(time.monotonic())
        has_work = effects.send or effects.persist or effects.read or len(self.confirmed_at) < len(self.written_at)
        if has_work and self._conversations.outboxes:
            self._do(effects)

    def _act(self, action: Action) -> None:
        if isinstance(action, Send):
            self._conversations.send(action)
        elif isinstance(action, Read):
            head = len(self.written_at)
            entries = list(self._log[max(action.after, action.have[self._log_id]) : head])
            self._do(self._core.loaded(time.monotonic(), action, LogPage(entries, head, head)))
