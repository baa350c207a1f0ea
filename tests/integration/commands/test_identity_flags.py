"""The flags `--announce`, `--move-from`, `--offline` and `--proxy` of `calliope node`."""

import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from crdts import GCounter
from replication import Node
from tests.integration.commands.machines import PATIENCE_SECONDS, Machine, Service, asked

pytestmark = [pytest.mark.anyio, pytest.mark.soak, pytest.mark.event_loops("asyncio")]

NODE = ("node", "--data", "old.db", "--http", "127.0.0.1:0", "--no-http-token")


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    started = Machine(tmp_path)
    yield started
    started.end()


async def test_a_journal_is_read_offline_and_then_moved_and_announced(machine: Machine) -> None:
    async with Node.open(machine.folder / "old.db", replica_id="old", cluster="staging") as old:
        await old.replicator.update("visits", GCounter, GCounter.increment)

    code, _, errors = machine.run(*NODE, "--offline", "--leave-on-stop")
    assert (code, "cannot be used with --offline" in errors) == (2, True), errors
    code, _, errors = machine.run(*NODE, "--abandon-keys")
    assert (code, "needs --leave-on-stop" in errors) == (2, True), errors
    code, _, errors = machine.run(*NODE, "--cluster", "shop")
    assert (code, "--move-from" in errors) == (1, True), errors

    async with aiohttp.ClientSession() as session:
        offline = Service(machine.begin(*NODE, "--cluster", "shop", "--offline"))
        assert (await asked(session.get(f"{offline.url}/keys/visits")))["value"] == 1
        own = offline.url.removeprefix("http://")
        async with session.post(f"{offline.url}/peers", params={"address": own}) as refused:
            assert (refused.status, "offline" in await refused.text()) == (400, True)
        assert offline.end(signal.SIGTERM)[0] == 0

    async with Node.open("memory://", replica_id="new", cluster="shop", listen="127.0.0.1:0") as new:
        announced = f"ws://{new.address}/proxy"  # an address of this test, in case a node dials it
        moving = ("--cluster", "shop", "--move-from", "staging", "--peer", new.address)
        machine.begin(*NODE, *moving, "--listen", "127.0.0.1:0", "--announce", announced)
        assert (await new.replicator.get("visits", GCounter, replicas=2, timeout=PATIENCE_SECONDS)).value == 1
        assert {member.replica_id: member.address for member in await new.members()}["old"] == announced


def test_a_peer_is_dialled_through_the_proxy_of_the_flag(machine: Machine) -> None:
    code, _, errors = machine.run(*NODE, "--proxy", "socks5://ada:hunter2@127.0.0.1:1")
    assert (code, "no SOCKS proxy" in errors, "hunter2" in errors) == (2, True, False), errors

    (machine.folder / "secret").write_text("s" * 32)
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        proxy.settimeout(PATIENCE_SECONDS)
        through = ("--proxy", f"127.0.0.1:{proxy.getsockname()[1]}")
        machine.begin(*NODE, "--secret-file", "secret", "--peer", "wss://hub.test/sync", *through)
        with proxy.accept()[0] as asked_proxy, asked_proxy.makefile("rb") as request:
            assert request.readline() == b"CONNECT hub.test:443 HTTP/1.1\r\n"
