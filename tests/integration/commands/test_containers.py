"""The cluster of docs/production/containers.md, as processes behind a load balancer on the loopback interface."""

import shutil
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import aiohttp
import anyio
import pytest
from anyio.abc import SocketAttribute, SocketStream

from tests.helpers.waiting import until
from tests.integration.commands.machines import PATIENCE_SECONDS, Machine, Service, asked

pytestmark = [pytest.mark.anyio, pytest.mark.soak, pytest.mark.event_loops("asyncio")]

GONE = (OSError, anyio.BrokenResourceError, anyio.ClosedResourceError)
TOKEN = "the token of the clients"


class Balancer:
    """Passes each TCP connection to the next of its backends."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.backends: list[str] = []
        self._turns = count()

    async def serve(self, client: SocketStream) -> None:
        async with client:
            if not self.backends:
                return
            port = int(self.backends[next(self._turns) % len(self.backends)].rpartition(":")[2])
            with suppress(*GONE):
                async with await anyio.connect_tcp("127.0.0.1", port) as backend, anyio.create_task_group() as tasks:
                    tasks.start_soon(self._copy, client, backend, tasks.cancel_scope)
                    tasks.start_soon(self._copy, backend, client, tasks.cancel_scope)

    async def _copy(self, source: SocketStream, target: SocketStream, both: anyio.CancelScope) -> None:
        with suppress(*GONE):
            async for data in source:
                await target.send(data)
        both.cancel()


@asynccontextmanager
async def balancer() -> AsyncIterator[Balancer]:
    async with await anyio.create_tcp_listener(local_host="127.0.0.1") as listener, anyio.create_task_group() as tasks:
        made = Balancer(f"127.0.0.1:{listener.extra(SocketAttribute.local_port)}")
        tasks.start_soon(listener.serve, made.serve)
        yield made
        tasks.cancel_scope.cancel()


class Platform:
    """Starts and stops nodes as a container platform does, and keeps clients writing to the ready ones."""

    def __init__(self, machine: Machine, session: aiohttp.ClientSession, peers: Balancer, clients: Balancer) -> None:
        self.machine, self.session, self.peers, self.clients = machine, session, peers, clients
        self.running: list[Service] = []
        self.acknowledged: dict[str, set[int]] = {"keys": set(), "events": set()}
        self._numbers = count()
        self._written = anyio.Event()

    async def start(self) -> None:
        name = f"pod-{len(self.machine.processes)}"
        (self.machine.folder / name).mkdir()
        process = self.machine.begin(
            *("node", "--data", f"{name}/data.db", "--mark-file", f"{name}/mark", "--replica-id", name),
            *("--listen", "127.0.0.1:0", "--peer", self.peers.address, "--secret-file", "secret"),
            *("--http", "127.0.0.1:0", "--http-token-file", "token", "--leave-on-stop", "--leave-timeout", "80"),
        )
        pod = await anyio.to_thread.run_sync(Service, process)
        self.running.append(pod)
        self.peers.backends.append(pod.address)
        await until(lambda: self._is_ready(pod), pause=0.1)
        self.clients.backends.append(pod.url)

    async def _is_ready(self, pod: Service) -> bool:
        async with self.session.get(f"{pod.url}/ready", headers={"Authorization": ""}) as response:
            return response.ok

    async def stop(self, pod: Service) -> None:
        """Stop a node while clients still write to it, and delete its volume."""
        self.running.remove(pod)
        code, logged = await anyio.to_thread.run_sync(pod.end, signal.SIGTERM)
        assert (code, "left the cluster" in logged, "Traceback" in logged) == (0, True, False), logged
        self.peers.backends.remove(pod.address)
        self.clients.backends.remove(pod.url)
        shutil.rmtree(self.machine.folder / pod.replica_id)

    async def reload(self, logged: str) -> None:
        for pod in self.running:
            pod.process.send_signal(signal.SIGHUP)
            await anyio.to_thread.run_sync(_read_until, pod.process, logged)
            await self.writes(3)

    async def write(self, kind: str) -> None:
        while True:
            number = next(self._numbers)
            path, body = {
                "keys": ("keys/numbers", {"type": "GSet", "method": "add", "arguments": [number]}),
                "events": ("streams/numbers/events", {"type": "Counted", "data": number}),
            }[kind]
            with suppress(aiohttp.ClientError):  # the node has stopped, and the write is not acknowledged
                async with self.session.post(f"http://{self.clients.address}/{path}", json=body) as response:
                    assert response.status in (200, 201, 503), await response.text()
                    if response.ok:
                        self.acknowledged[kind].add(number)
                        self._written.set()
            await anyio.sleep(0.08)

    async def writes(self, how_many: int) -> None:
        for _ in range(how_many):
            self._written = anyio.Event()
            with anyio.fail_after(PATIENCE_SECONDS):
                await self._written.wait()


def _read_until(process: subprocess.Popen[str], text: str) -> None:
    assert process.stderr is not None
    assert any(text in line for line in process.stderr)


async def operate(platform: Platform, folder: Path) -> None:
    async with anyio.create_task_group() as tasks:
        for _ in range(4):
            tasks.start_soon(platform.start)
    (folder / "secret.next").write_text("")
    await platform.reload("the credentials were not replaced")
    (folder / "secret.next").write_text("the new secret")
    await platform.reload("secrets: 2")
    (folder / "secret.next").replace(folder / "secret")
    await platform.reload("secrets: 1")
    for pod in list(platform.running):
        await platform.stop(pod)
        await platform.start()
        await platform.writes(10)
    async with anyio.create_task_group() as tasks:
        for pod in platform.running[:-1]:
            tasks.start_soon(platform.stop, pod)
    await platform.writes(5)


@pytest.mark.release_check
async def test_no_acknowledged_write_is_lost_while_nodes_come_and_go_and_the_secret_changes(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("the old secret")
    (tmp_path / "token").write_text(TOKEN)
    machine, headers = Machine(tmp_path), {"Authorization": f"Bearer {TOKEN}"}
    try:
        async with (
            balancer() as peers,
            balancer() as clients,
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True), headers=headers) as session,
        ):
            platform = Platform(machine, session, peers, clients)
            await platform.start()
            async with anyio.create_task_group() as load:
                for kind in platform.acknowledged:
                    load.start_soon(platform.write, kind)
                await platform.writes(10)
                await operate(platform, tmp_path)
                load.cancel_scope.cancel()

            [last] = platform.running
            numbers = (await asked(session.get(f"{last.url}/keys/numbers")))["value"]
            events: list[int] = []
            after = f"{last.url}/streams/numbers/events?after="
            while page := (await asked(session.get(f"{after}{len(events)}")))["events"]:
                events += [event["data"] for event in page]
            assert set() < platform.acknowledged["keys"] <= set(numbers)
            assert set() < platform.acknowledged["events"] <= set(events)
            assert len(events) == len(set(events))
            members = (await asked(session.get(f"{last.url}/members")))["members"]
            assert [member["state"] for member in members] == ["alive", *["removed"] * 9]
            await asked(session.get(f"{last.url}/ready"))
            code, logged = await anyio.to_thread.run_sync(last.end, signal.SIGTERM)
            assert (code, "the cluster has no other member; keep its journal" in logged) == (1, True), logged
            assert "Traceback" not in logged
    finally:
        machine.end()
