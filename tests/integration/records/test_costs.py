"""Work that records must not do: loading network code, decoding after a start, a call for each earlier sale."""

import cProfile
import pstats
import subprocess
import sys
from unittest.mock import Mock

import anyio
import pytest

from crdts import ORMap, PNCounter
from replication import Node
from replication.keys.states.key_state import KeyState
from replication.records import Records
from tests.unit.replication.nodes.operation.clusters import in_virtual_time
from tests.unit.replication.records.devices import Inspection

pytestmark = pytest.mark.slow

ALONE_AT_FIRST = """
import asyncio, sys
from replication import Node

async def main():
    async with Node.open("memory://", replica_id="till", secret="s" * 32) as till:
        assert "aiohttp" not in sys.modules
        async with Node.open("memory://", replica_id="office", secret="s" * 32, listen="127.0.0.1:0") as office:
            till.add_peer(office.address)
            await till.sync(100)

asyncio.run(main())
"""


def test_a_node_loads_the_network_code_with_its_first_peer():
    subprocess.run([sys.executable, "-c", ALONE_AT_FIRST], check=True, timeout=200)


@pytest.mark.parametrize("name", ["secret", "proxy", "cluster", "tls_client"])
def test_a_node_without_peers_still_checks_its_options_at_once(name):
    with pytest.raises(TypeError, match=name):
        Node.open("memory://", replica_id="till", **{name: 5})


@in_virtual_time
async def test_the_search_for_garbage_decodes_no_small_record(cluster, monkeypatch, tmp_path):
    async with Records.open(await cluster.start("till"), tmp_path / "index.db") as records:
        things = await records.collection("things", Inspection)
        _, large = await things.insert([Inspection("Mill"), Inspection("x" * 10_000)])
        await anyio.sleep(5)
        monkeypatch.setattr(KeyState, "load", load := Mock(wraps=KeyState.load))
        await anyio.sleep(60)
    assert {call.args[0].partition("/")[2] for call in load.mock_calls} == {large}


def test_a_busy_counter_is_copied_and_encoded_without_a_call_for_each_change():
    def calls(count: int) -> int:
        value = ORMap("till")
        for _ in range(count):
            value.update("stock", PNCounter, PNCounter.decrement)
        with cProfile.Profile() as profile:
            value.copy().to_bytes()
        return pstats.Stats(profile).total_calls

    assert calls(1000) < 2 * calls(1)
