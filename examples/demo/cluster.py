"""`Cluster`: starts, restarts and stops the three replicas. Their processes always end with the demonstration."""

import secrets
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Any

import anyio
from anyio.abc import TaskGroup, TaskStatus

from examples.demo.remote_replica import RemoteReplica, ReplicaGoneError
from examples.demo.stores import Journals

REPLICA_IDS = ("berlin", "lisbon", "oslo")

FINDING_SECONDS = 10.0
"""How long replicas may take to find each other by multicast."""

PATIENCE_SECONDS = 30.0
"""How long each other step may take."""


class Cluster:
    """Three replicas.

    Args:
        folder: where the replicas can store files.
        journals: returns the URL of each replica's journal.
        tasks: runs the tasks that read from the processes. Cancelling it kills the processes.
        discovers: whether the replicas find each other by multicast. Otherwise they get addresses.
    """

    def __init__(self, folder: Path, journals: Journals, tasks: TaskGroup, *, discovers: bool = False) -> None:
        self.discovers = discovers
        self._tasks = tasks
        self._news = anyio.Event()
        name = f"demo-{secrets.token_hex(4)}"
        self._replicas = {one: RemoteReplica(one, folder, journals(one), name, self._has_news) for one in REPLICA_IDS}

    def __iter__(self) -> Iterator[RemoteReplica]:
        return iter(self._replicas.values())

    def __getitem__(self, replica_id: str) -> RemoteReplica:
        return self._replicas[replica_id]

    async def discover(self) -> None:
        """Start all replicas and wait until they have found each other.

        Raises:
            ReplicaGoneError: multicast is not possible on this machine.
            TimeoutError: multicast is possible, but no messages arrive.
        """
        await self.together(lambda replica: replica.start(self._tasks))
        await self.until(self.is_whole, "the replicas find each other", FINDING_SECONDS)

    async def connect(self) -> None:
        """Start or restart all replicas with each other's addresses and wait until they are connected.

        Raises:
            TimeoutError: they did not connect in time.
        """
        await self.together(RemoteReplica.stop)
        for replica, address in zip(self, await self._tasks.start(_reserve_addresses), strict=True):
            replica.address = address
        await self.together(self.restart)
        await self.until(self.is_whole, "the replicas connect")

    async def restart(self, replica: RemoteReplica) -> None:
        """Start a replica again with its existing journal."""
        if self.discovers:
            await replica.start(self._tasks)
            return
        peers = [other.address for other in self if other is not replica]
        await replica.start(self._tasks, replica.address, peers)

    async def stop(self) -> None:
        """Let all replicas close their nodes, and wait until their processes have ended.

        Raises:
            ReplicaGoneError: a process did not exit with 0.
        """
        codes = await self.together(RemoteReplica.stop)
        for replica, code in zip(self, codes, strict=True):
            if code != 0:
                raise ReplicaGoneError(f"{replica.replica_id} exited with {code}: {replica.last_words()}")

    def is_whole(self) -> bool:
        """Whether all replicas are connected with each other."""
        return all(len(replica.status["connected"]) == len(REPLICA_IDS) - 1 for replica in self)

    def is_alone(self, replica_id: str) -> bool:
        """Whether no other replica reports a connection with this one."""
        others = [other for other in self if other.replica_id != replica_id]
        return all(replica_id not in other.status["connected"] for other in others)

    async def until(self, condition: Callable[[], bool], what: str, seconds: float = PATIENCE_SECONDS) -> None:
        """Wait until a condition holds. Check it each time a replica reports its status.

        Raises:
            TimeoutError: the condition did not hold in time.
        """
        try:
            with anyio.fail_after(seconds):
                while not condition():
                    await self._news.wait()
        except TimeoutError:
            raise TimeoutError(f"timed out after {seconds:g} seconds, waiting until {what}") from None

    async def converge(self) -> float:
        """Wait until each replica has everything that any of them has now. Return the seconds that it took.

        Raises:
            TimeoutError: it took too long.
        """
        begun = perf_counter()
        held: dict[str, int] = {}
        for vector in await self.together(lambda replica: replica.ask("vector")):
            for log_id, number in vector.items():
                held[log_id] = max(number, held.get(log_id, 0))
        try:
            with anyio.fail_after(PATIENCE_SECONDS):
                await self.together(lambda replica: replica.ask("catch_up", vector=held))
        except TimeoutError:
            raise TimeoutError(f"the replicas still differ after {PATIENCE_SECONDS:g} seconds") from None
        return perf_counter() - begun

    async def together(self, call: Callable[[RemoteReplica], Any]) -> list[Any]:
        """Call a function for all replicas at the same time. Return the results in the order of the replicas."""
        return await together([partial(call, replica) for replica in self])

    def _has_news(self) -> None:
        news, self._news = self._news, anyio.Event()
        news.set()


async def together(calls: Sequence[Callable[[], Any]]) -> list[Any]:
    """Await several calls at the same time. Return their results in order, or raise the first error."""
    results: dict[int, Any] = {}
    errors: list[Exception] = []

    async with anyio.create_task_group() as tasks:

        async def run(place: int, call: Callable[[], Any]) -> None:
            try:
                results[place] = await call()
            except Exception as error:
                errors.append(error)
                tasks.cancel_scope.cancel()

        for place, call in enumerate(calls):
            tasks.start_soon(run, place, call)
    if errors:
        raise errors[0]
    return [results[place] for place in range(len(calls))]


async def _reserve_addresses(task_status: TaskStatus[list[str]]) -> None:
    """Choose an address for each replica. Linux can keep them from other programs while their replicas are down."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in REPLICA_IDS]
        for one in sockets:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            one.bind(("127.0.0.1", 0))
        task_status.started([f"127.0.0.1:{one.getsockname()[1]}" for one in sockets])
        if sys.platform == "linux":  # elsewhere a replica could not listen on a bound port
            await anyio.sleep_forever()
