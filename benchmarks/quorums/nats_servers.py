"""NATS JetStream with three replicas and `sync_interval: always`: a key-value bucket, and a stream of counters."""

import json
from collections.abc import Sequence
from importlib import import_module
from typing import Any

import msgspec

from benchmarks.helpers.ordering import item
from benchmarks.quorums.callers import HOST, PATIENCE_SECONDS, Callers, SwappingCallers, eventually
from benchmarks.quorums.processes import Cluster

STILL_UNDER_WAY = 10164
"""The code of a refused swap while the server still counts the key's acknowledged previous write as under way."""


class StreamCallers(Callers):
    """Callers that are connected with the leader of one stream, which `create` makes."""

    stream: str

    async def open(self, ports: Sequence[int]) -> None:
        async def leader() -> str:
            return (await self._info())["cluster"]["leader"]

        self._connection = await eventually(lambda: self._connect(ports[0]))
        self.jetstream = self._connection.jetstream(timeout=5)
        await eventually(self.create)
        number = int((await eventually(leader)).removeprefix("server-"))
        self._connection = await self._connect(ports[number])
        self.jetstream = self._connection.jetstream(timeout=PATIENCE_SECONDS)

    async def request(self, subject: str, body: dict[str, Any]) -> dict[str, Any]:
        reply = json.loads((await self._connection.request(f"$JS.API.{subject}", json.dumps(body).encode(), 5)).data)
        if "error" in reply:
            raise RuntimeError(reply["error"])
        return reply

    async def await_newcomer(self, _port: int, _last_key: str) -> None:
        async def has_all() -> bool:
            replicas = (await self._info())["cluster"]["replicas"]
            return len(replicas) == 3 and all(each["current"] and not each.get("lag") for each in replicas)

        config = (await self._info())["config"]
        await eventually(lambda: self.request(f"STREAM.UPDATE.{self.stream}", config | {"num_replicas": 4}))
        await eventually(has_all)

    async def _info(self) -> dict[str, Any]:
        return await self.request(f"STREAM.INFO.{self.stream}", {})

    async def _connect(self, port: int) -> Any:
        async def ignore(_error: Exception) -> None:
            """A server that is starting refuses connections."""

        url = f"nats://{HOST}:{port}"
        connection = await import_module("nats").connect(url, allow_reconnect=False, error_cb=ignore)
        self.exits.push_async_callback(connection.close)
        return connection


class BucketCallers(StreamCallers, SwappingCallers):
    stream = "KV_keys"

    async def open(self, ports: Sequence[int]) -> None:
        await super().open(ports)
        self._bucket = await self.jetstream.key_value("keys")

    async def create(self) -> object:
        return await self.jetstream.create_key_value(bucket="keys", replicas=3, direct=True)

    async def swap(self, key: str, value: int, revision: int) -> int:
        while True:
            try:
                return await self._bucket.update(key, b"%d" % value, last=revision)
            except import_module("nats.js.errors").KeyWrongLastSequenceError as error:
                if getattr(error.__context__, "err_code", None) != STILL_UNDER_WAY:
                    raise

    async def get(self, key: str) -> int:
        """Read from the leader. It asks no majority, so this promises less than Calliope and etcd do."""
        return int((await self.jetstream.get_msg(self.stream, subject=f"$KV.keys.{key}")).data)

    async def event(self, stream: str) -> None:
        number = next(self.numbers)
        await self._bucket.put(f"{stream}.{number}", msgspec.msgpack.encode(item(number)))


class CounterCallers(StreamCallers):
    stream = "counters"

    async def create(self) -> object:
        config = {"name": self.stream, "subjects": ["counter.*"], "num_replicas": 3, "max_msgs_per_subject": 1}
        return await self.request(f"STREAM.CREATE.{self.stream}", config | {"allow_msg_counter": True})

    async def update(self, key: str) -> None:
        await self.jetstream.publish(f"counter.{key}", headers={"Nats-Incr": "+1"})

    async def value(self, key: str) -> int:
        return int(json.loads((await self.jetstream.get_msg(self.stream, subject=f"counter.{key}")).data)["val"])


class NatsBucket(Cluster):
    name, callers, program, module = "NATS KV", BucketCallers, "nats-server", "nats"

    def arguments(self, number: int) -> Sequence[object]:
        routes = [f"nats://{HOST}:{port}" for port in self.peer_ports[:3]]
        config = {
            "server_name": f"server-{number}",
            "listen": f"{HOST}:{self.ports[number]}",
            "jetstream": {"store_dir": str(number), "sync_interval": "always"},
            "cluster": {"name": "speed", "listen": f"{HOST}:{self.peer_ports[number]}", "routes": routes},
        }
        (self.folder / f"{number}.conf").write_text(json.dumps(config, indent=1))
        return "-c", f"{number}.conf"


class NatsCounter(NatsBucket):
    name, callers = "NATS counter", CounterCallers
