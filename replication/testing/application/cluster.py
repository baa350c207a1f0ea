"""`Cluster`: the machines of one story, their links, and what can happen to both."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import copy_context
from itertools import combinations
from pathlib import Path

import anyio

from replication.testing.application.endless import QUIET_SECONDS, WritingWatch
from replication.testing.application.faults import Countdown, Fault
from replication.testing.application.guarded_loop import GuardedLoop
from replication.testing.application.machine import Machine
from replication.testing.application.network import Network
from replication.testing.application.store import Content, Moment
from replication.testing.application.subject import Subject
from replication.testing.application.tasks import Task

_DELIVERY_SECONDS = QUIET_SECONDS / 2


class Cluster:
    """Starts, stops and connects machines, and adds to the lines of the story what it has done.

    Attributes:
        machines: by name.
        all_links: each pair of names.
        links: the pairs that can reach each other.
        watch: ends endless writing.
        commits: how many commits all machines have made, including those of offsets.
    """

    def __init__(self, subject: Subject, loop: GuardedLoop, network: Network, folder: Path, lines: list[str]) -> None:
        self._subject, self._loop, self._network, self._lines = subject, loop, network, lines
        self.machines = {
            name: Machine(name, loop, network, folder / str(number), self._observe)
            for number, name in enumerate(subject.names)
        }
        self.links = self.all_links = frozenset(combinations(subject.names, 2))
        self.watch = WritingWatch(loop, network, self.machines.values(), is_hasty=subject.writes_endlessly)
        self.commits = 0
        self._context = copy_context()  # of no machine
        self._countdown: Countdown | None = None
        self._recovery: asyncio.Task[None] | None = None
        self._commit_order = asyncio.Lock()

    async def start(self, machine: Machine) -> None:
        """Start the node and the application of a machine."""
        self._loop.expect(f"the start of {machine.name}")
        peers = [name for name in self.machines if name != machine.name]
        await machine.start(self._subject.open_app, peers, self._subject.settings, self._subject.local)

    async def stop(self, machine: Machine) -> None:
        """Stop a machine. In a strict story, raise the error of a task that has died unnoticed."""
        self._loop.expect(f"closing the application on {machine.name}")
        # A task that fails from now on only misses its node. One that has failed may still be awaited.
        dead = self._dead_tasks(machine)
        await machine.stop()
        if errors := [(task, task.exception()) for task in dead if task.has_unseen_error]:
            task, _ = errors[0]
            self._lines.append(f"the task {task.function_name} has died on {machine.name}, and nothing has noticed")
            task.result()

    def tell_dead_task(self) -> None:
        """After a failure, name a task that has died of another kind of error. That is often the cause."""
        # Asking for each error also keeps asyncio from logging it during a later test.
        deaths = [
            (name, task, task.exception()) for name, each in self.machines.items() for task in self._dead_tasks(each)
        ]
        for name, task, error in deaths:
            if type(error) is not type(self._loop.failure):
                self._lines.append(f"(earlier, the task {task.function_name} has died on {name}: {error!r:.100})")
                return

    def _dead_tasks(self, machine: Machine) -> list[Task]:
        return machine.dead_tasks() if self._subject.is_strict and not machine.has_crashed else []

    async def restart(self, machine: Machine) -> None:
        """Stop a machine, or wait for the end of its crash, and start it again."""
        await self.stop(machine)
        await self.start(machine)

    def may_crash(self, machine: Machine) -> bool:
        """Return False if a crash would hide a dead task. Only closing shows whether the application awaits it."""
        return not self._dead_tasks(machine)

    def connect(self, line: str, links: frozenset[tuple[str, str]]) -> None:
        """Cut all links but these. Tell the line if that changes anything."""
        if links != self.links:
            self._lines.append(line)
            self.links = links
            self._network.heal()
            for link in sorted(self.all_links - links):
                self._network.cut(*link)

    def isolate(self, line: str, name: str) -> None:
        """Cut the links of one machine."""
        self.connect(line, frozenset(link for link in self.links if name not in link))

    async def settle(self) -> None:
        """Wait until nodes that can reach each other are connected, hold the same, and write nothing for a moment."""
        self._loop.expect("the exchange of changes between the nodes")
        before = None
        while (progress := self._progress()) != before or self.watch.is_delaying:
            before = progress
            await self._pause(QUIET_SECONDS)
            while behind := self._first_out_of_step():
                behind.node._links.dial_now()  # noqa: SLF001 - not for users
                await self._pause(5 * QUIET_SECONDS)
                before = None

    def _first_out_of_step(self) -> Machine | None:
        """Return a machine that lacks the connection to a reachable peer, or has other changes than that peer."""
        for name, peer in sorted(self.links):
            machine = self.machines[name]
            if peer not in machine.node.peers or machine.store.vector != self.machines[peer].store.vector:
                return machine
        return None

    def _progress(self) -> object:
        # A fault counts too, because it delays a commit.
        return [machine.written for machine in self.machines.values()], self._countdown, self.watch.samples

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        if self._recovery is not None:
            await self._recovery
            self._recovery = None
            self._loop.expect("the exchange of changes between the nodes")

    @contextmanager
    def expecting(self, fault: Fault | None) -> Iterator[None]:
        """Let a fault happen if a machine reaches its commit during the block, which must end with `settle`."""
        self._countdown = None if fault is None else Countdown(fault)
        try:
            yield
        finally:
            self._countdown = None

    async def _observe(self, machine: Machine, moment: Moment, content: Content) -> None:
        if moment == "before":
            await self.watch.wait_for_turn(machine)
        elif moment == "after":
            self.commits += 1
            if content != "offset":
                self.watch.note_commit(machine)
        if self._countdown is not None and self._countdown.reaches_fault(machine, moment, content):
            fault, self._countdown = self._countdown.fault, None
            if fault.effect == "cut":
                await self._cut(machine, fault)
            elif self.may_crash(machine):
                self._crash(machine, fault)
        elif moment == "before":
            async with self._commit_order:  # no commit overtakes the one that a cut delays
                pass

    async def _cut(self, machine: Machine, fault: Fault) -> None:
        async with self._commit_order:
            with anyio.CancelScope(shield=True):
                await asyncio.sleep(_DELIVERY_SECONDS)  # the peers receive the earlier commits
            self.isolate(fault.told(machine.name), machine.name)

    def _crash(self, machine: Machine, fault: Fault) -> None:
        if not fault.hits_call:
            self._lines.append(fault.told(machine.name))
        machine.crash()
        # At once, because a call on another node may be waiting for this one.
        self._recovery = self._context.run(self._loop.create_task, self.restart(machine))
