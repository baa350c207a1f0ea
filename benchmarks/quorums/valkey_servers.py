"""Valkey with `appendfsync always`: a primary and two replicas. It has no read at a majority."""

from collections.abc import Sequence
from importlib import import_module

import msgspec

from benchmarks.helpers.ordering import item
from benchmarks.quorums.callers import HOST, PATIENCE_SECONDS, Callers, eventually
from benchmarks.quorums.processes import Cluster


class ValkeyCallers(Callers):
    async def open(self, ports: Sequence[int]) -> None:
        redis = import_module("redis.asyncio")
        self._client = redis.Redis(host=HOST, port=ports[0], max_connections=10_000, socket_timeout=PATIENCE_SECONDS)
        self.exits.push_async_callback(self._client.aclose)
        await eventually(lambda: self._is_held(2))

    async def update(self, key: str) -> None:
        await self._durably("INCR", key)

    async def value(self, key: str) -> int:
        return int(await self._client.get(key))

    async def event(self, stream: str) -> None:
        await self._durably("XADD", stream, "*", "event", msgspec.msgpack.encode(item(next(self.numbers))))

    async def fill(self, keys: Sequence[str]) -> None:
        await self._client.mset(dict.fromkeys(keys, 1))

    async def await_newcomer(self, _port: int, _last_key: str) -> None:
        await eventually(lambda: self._is_held(3))

    async def _is_held(self, replicas: int) -> bool:
        return await self._durably("SET", "mark", 1, replicas=replicas, milliseconds=200) >= replicas

    async def _durably(self, *command: object, replicas: int = 1, milliseconds: int = 0) -> int:
        """Run a command, and return how many replicas have synced it."""
        pipeline = self._client.pipeline(transaction=False)
        pipeline.execute_command(*command)
        # WAITAOF alone asks the replicas before they have synced, and then waits a second for their next report.
        pipeline.execute_command("WAIT", replicas, milliseconds)
        pipeline.execute_command("WAITAOF", 1, replicas, milliseconds)
        return (await pipeline.execute())[2][1]


class Valkey(Cluster):
    name, callers, program, module = "Valkey", ValkeyCallers, "valkey-server", "redis"

    def arguments(self, number: int) -> Sequence[object]:
        (self.folder / str(number)).mkdir()
        return (
            *("--bind", HOST, "--port", self.ports[number], "--dir", number, "--save", ""),
            *("--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", 0),
            *(("--replicaof", HOST, self.ports[0]) if number else ()),
        )
