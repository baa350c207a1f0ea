"""Replicas find one another by multicast on the loopback interface."""

import subprocess
import sys

import anyio
import ifaddr
import pytest
from zeroconf import NotRunningException, Zeroconf

from replication.connections import discovery
from replication.connections.discovery import Discovery
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SECONDS = 120.0
"""A timeout that only serves to end a hanging test."""

ELSEWHERE = """
import sys, anyio
from replication.connections.discovery import Discovery

async def main(cluster, replica_id, address):
    discovery = Discovery(cluster, replica_id, address, lambda found: print(found, flush=True), lambda lost: None)
    async with anyio.create_task_group() as group:
        await group.start(discovery.run)
        await anyio.to_thread.run_sync(sys.stdin.read)
        group.cancel_scope.cancel()

anyio.run(main, *sys.argv[1:])
"""


class Heard:
    def __init__(self) -> None:
        self.found: list[str] = []
        self.lost: list[str] = []

    def add(self, address: str) -> None:
        self.found.append(address)

    def remove(self, address: str) -> None:
        self.lost.append(address)


async def test_a_replica_of_the_cluster_in_another_process_is_found_and_lost_and_others_are_not(free_cluster):
    heard = Heard()
    here = Discovery(free_cluster, "berlin", "127.0.0.1:7401", heard.add, heard.remove)
    async with anyio.create_task_group() as group:
        await group.start(here.run)
        stranger = elsewhere(free_cluster + "-other", "rome", "127.0.0.1:7403")
        peer = elsewhere(free_cluster, "paris", "127.0.0.1:7402")
        try:
            await until(lambda: heard.found)
            with anyio.fail_after(SECONDS):
                assert await anyio.to_thread.run_sync(peer.stdout.readline) == "127.0.0.1:7401\n"
            peer.stdin.close()
            await until(lambda: heard.lost)
        finally:
            for process in (stranger, peer):
                process.stdin.close()
                assert process.wait(SECONDS) == 0
                process.stdout.close()
        group.cancel_scope.cancel()
    assert heard.found == heard.lost == ["127.0.0.1:7402"]


async def test_nodes_with_a_host_name_or_an_ipv6_address_find_each_other(free_cluster):
    heard, others = Heard(), Heard()
    async with anyio.create_task_group() as group:
        await group.start(Discovery(free_cluster, "berlin", "localhost:7401", heard.add, heard.remove).run)
        await group.start(Discovery(free_cluster, "paris", "[::1]:7402", others.add, others.remove).run)
        await until(lambda: heard.found)
        await until(lambda: others.found)
        group.cancel_scope.cancel()
    assert (heard.found, others.found) == (["[::1]:7402"], ["127.0.0.1:7401"])


@pytest.mark.parametrize(
    ("method", "error", "words"),
    [
        ("__init__", OSError("too many open files"), "too many open files"),
        ("async_register_service", NotRunningException(), "not ready in time"),
    ],
)
async def test_discovery_begins_again_after_its_sockets_could_not_be_opened(
    free_cluster, monkeypatch, method, error, words
):
    def refuse(*_, **__):
        raise error

    heard, others = Heard(), Heard()
    reports = []
    here = Discovery(
        free_cluster,
        "berlin",
        "127.0.0.1:7401",
        heard.add,
        heard.remove,
        on_change=lambda: reports.append(here.search_report),
    )
    monkeypatch.setattr(discovery, "LOOK_SECONDS", 0.01)
    async with anyio.create_task_group() as group:
        await group.start(here.run)
        with monkeypatch.context() as broken:
            broken.setattr(Zeroconf, method, refuse)
            replaced = ifaddr.Adapter("lo", "lo", [ifaddr.IP("127.0.0.1", 8, "lo")], index=99)
            broken.setattr(ifaddr, "get_adapters", lambda: [replaced])
            await until(lambda: any(words in report for report in reports))
        await group.start(Discovery(free_cluster, "paris", "127.0.0.1:7402", others.add, others.remove).run)
        await until(lambda: heard.found)
        group.cancel_scope.cancel()
    assert heard.found == ["127.0.0.1:7402"]


def elsewhere(*arguments: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-c", ELSEWHERE, *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


@pytest.fixture
def free_cluster(request, tmp_path) -> str:
    """Return the name of a cluster that only this test uses on this machine."""
    return f"test-{tmp_path.parent.name}-{tmp_path.name}"[-100:]
