"""A device whose clock is years ahead does not win every conflict, although it restarts before each."""

import anyio
import pytest

from calliope.streams.event_stream import system_clock
from crdts import LWWRegister
from replication import Node
from replication.keys.replicator import Replicator
from replication.keys.shared_time import EARLIEST, FACT
from replication.transports.memory import MemoryNetwork

pytestmark = pytest.mark.anyio

YEAR = 365 * 86_400 * 1_000_000
LONG = 60.0
"""Seconds that only end what hangs."""


@pytest.fixture
def anyio_backend() -> str:
    """Return one event loop; other tests run nodes on the other one."""
    return "asyncio"


async def assign(node, value, replicas=1):
    await node.replicator.update("k", LWWRegister, lambda title: title.assign(value), replicas=replicas, timeout=LONG)


@pytest.mark.parametrize("is_set_right", [False, True])
async def test_the_correction_of_a_clock_holds_after_a_restart_unless_the_clock_was_set(
    tmp_path, monkeypatch, is_set_right
):
    shift = max(0, EARLIEST - system_clock())

    def opened(name, network, ahead, peers=()):
        monkeypatch.setitem(Replicator.__init__.__kwdefaults__, "wall_clock", lambda: system_clock() + shift + ahead)
        transport = network.transport(name, address=name)
        return Node.open(tmp_path / f"{name}.db", replica_id=name, transport=transport, peers=peers)

    async with MemoryNetwork() as network, MemoryNetwork() as nowhere, opened("home", network, 0) as home:
        async with opened("phone", network, 5 * YEAR, ["home"]) as phone:
            await assign(phone, "question", replicas=2)
            await assign(home, "answer", replicas=2)
            with anyio.fail_after(LONG):
                while FACT not in await phone.journal.store.remembered():
                    await anyio.lowlevel.checkpoint()
        async with opened("phone", nowhere, 0 if is_set_right else 5 * YEAR) as phone:
            await assign(phone, "offline")
            (write,) = (await phone.replicator.get("k", LWWRegister)).writes
    assert abs(write.timestamp * 1_000_000 - system_clock() - shift) < YEAR / 365
