"""etcd with default settings, through the gRPC stubs of `aetcd`. Its reads are linearizable."""

from collections.abc import Sequence
from importlib import import_module
from typing import Any

import msgspec

from benchmarks.helpers.ordering import item
from benchmarks.quorums.callers import HOST, SwappingCallers, eventually
from benchmarks.quorums.processes import Cluster

OPERATIONS_A_TRANSACTION = 128
"""etcd accepts no more."""


class EtcdCallers(SwappingCallers):
    async def open(self, ports: Sequence[int]) -> None:
        async def leader() -> Any:
            for client in clients:
                status = await client.maintenancestub.Status(self._rpc.StatusRequest(), timeout=2)
                if status.leader == status.header.member_id:
                    return client
            return None

        self._rpc = import_module("aetcd.rpc")
        clients = [await self._connect(port) for port in ports]
        self._client = await eventually(leader)
        self._kv = self._client.kvstub

    async def swap(self, key: str, value: int, revision: int) -> int:
        same = self._rpc.Compare(key=key.encode(), target=self._rpc.Compare.MOD, mod_revision=revision)
        reply = await self._kv.Txn(self._rpc.TxnRequest(compare=[same], success=[self._put(key, value)]))
        if not reply.succeeded:
            raise AssertionError(f"{key} does not have the revision {revision}")
        return reply.header.revision

    async def get(self, key: str) -> int:
        return int((await self._kv.Range(self._rpc.RangeRequest(key=key.encode()))).kvs[0].value)

    async def event(self, stream: str) -> None:
        number = next(self.numbers)
        body = msgspec.msgpack.encode(item(number))
        await self._kv.Put(self._rpc.PutRequest(key=f"{stream}/{number:012}".encode(), value=body))

    async def fill(self, keys: Sequence[str]) -> None:
        for start in range(0, len(keys), OPERATIONS_A_TRANSACTION):
            some = keys[start : start + OPERATIONS_A_TRANSACTION]
            reply = await self._kv.Txn(self._rpc.TxnRequest(success=[self._put(key, 1) for key in some]))
            self.known |= dict.fromkeys(some, (1, reply.header.revision))

    async def admit(self, peer_url: str) -> None:
        await eventually(lambda: self._client.clusterstub.MemberAdd(self._rpc.MemberAddRequest(peerURLs=[peer_url])))

    async def await_newcomer(self, port: int, last_key: str) -> None:
        async def has_all() -> Any:
            newcomer = await self._connect(port)  # an old connection would wait before it tries again
            request = self._rpc.RangeRequest(key=last_key.encode(), serializable=True)
            return (await newcomer.kvstub.Range(request, timeout=2)).kvs

        await eventually(has_all)

    async def _connect(self, port: int) -> Any:
        options = {"grpc.enable_http_proxy": 0, "grpc.max_reconnect_backoff_ms": 100}
        return await self.exits.enter_async_context(import_module("aetcd").Client(HOST, port, options=options))

    def _put(self, key: str, value: int) -> Any:
        return self._rpc.RequestOp(request_put=self._rpc.PutRequest(key=key.encode(), value=b"%d" % value))


class Etcd(Cluster):
    name, callers, program, module = "etcd", EtcdCallers, "etcd", "aetcd"

    def arguments(self, number: int) -> Sequence[object]:
        urls = [f"http://{HOST}:{port}" for port in self.peer_ports[: max(3, number + 1)]]
        own = f"http://{HOST}:{self.ports[number]}"
        return (
            f"--name=server-{number}",
            f"--data-dir={number}",
            f"--listen-client-urls={own}",
            f"--advertise-client-urls={own}",
            f"--listen-peer-urls={urls[number]}",
            f"--initial-advertise-peer-urls={urls[number]}",
            "--initial-cluster=" + ",".join(f"server-{each}={url}" for each, url in enumerate(urls)),
            f"--initial-cluster-state={'new' if number < 3 else 'existing'}",
            "--log-level=error",
        )

    def expect_newcomer(self) -> None:
        self.worker("admit", f"http://{HOST}:{self.peer_ports[3]}")
