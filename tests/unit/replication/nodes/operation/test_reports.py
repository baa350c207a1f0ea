"""A member stops holding up reads at a majority only when it has reported on our roster, and its entries are here."""

import asyncio
from random import Random

import pytest

from crdts import ORSet
from replication import QuorumTimeoutError
from tests.simulation.majority_stories import MajorityStory, told
from tests.unit.replication.nodes.operation.clusters import add

pytestmark = pytest.mark.slow


class Script(MajorityStory):
    """Begins with the members a, b and c. Each link carries 10 kB a second."""

    async def happen(self) -> None:
        self.network.delay_seconds, self.network.bytes_per_second = 0.01, 10_000
        for name, peers in ("a", ""), ("b", "a"), ("c", "ab"):
            await self.open(name, peers)
        await asyncio.sleep(30)

    async def open(self, name: str, peers: str) -> None:
        self.releases[name], self.peers[name] = self.this, list(peers)
        await self.start(name)
        await asyncio.sleep(3)

    async def write_behind_a_backlog(self, name: str) -> None:
        for number in range(20):
            ballast = Random(number).randbytes(50_000)
            await self.nodes[name].replicator.update(f"bulk-{number}", ORSet, lambda it, b=ballast: it.add(b))
        await asyncio.sleep(150)
        await add(self.nodes[name], "news", "majority")

    async def read(self, name: str) -> set[str]:
        return set(await self.nodes[name].replicator.get("set", ORSet, "majority"))

    async def check_waits(self, names: str, reason: str) -> None:
        for name in names:
            with pytest.raises(QuorumTimeoutError, match=reason):
                await self.read(name)

    async def check_sees_the_news_after_the_partition(self, names: str) -> None:
        self.network.bytes_per_second = 1e7
        self.network.heal()
        await asyncio.sleep(40)
        for name in names:
            assert await self.read(name) == {"news"}


class ShortContact(Script):
    async def happen(self) -> None:
        await super().happen()
        self.network.part("ade", "bc")
        await self.write_behind_a_backlog("b")
        await self.open("d", "a")
        await self.open("e", "d")
        await self.check_waits("ae", "b has not confirmed the last change")
        await self.meet(["a", "d", "e"])
        await self.check_waits("ae", "held then has not arrived|is catching up")
        self.network.part("ade", "bc")
        await asyncio.sleep(120)
        await self.check_waits("ade", r"\bb (held|has)")
        await self.stop("a")
        await self.start("a")
        await asyncio.sleep(15)
        await self.check_waits("a", "b has not confirmed")
        await self.check_sees_the_news_after_the_partition("ade")


class ChangeOfSides(Script):
    """Both sides grow. Then b changes sides, and d knows the other side's new members only from introductions."""

    async def happen(self) -> None:
        await super().happen()
        self.network.part("ade", "bcfg")
        await asyncio.sleep(30)
        for name, peers in ("d", "a"), ("e", "a"), ("f", "c"), ("g", "c"):
            await self.open(name, peers)
        await asyncio.sleep(30)
        self.network.heal()
        self.network.part("abde", "cfg")
        await asyncio.sleep(60)
        await add(self.nodes["c"], "news", "majority")
        await self.check_waits("abde", "f has not confirmed the last change")
        await self.check_sees_the_news_after_the_partition("abde")


@pytest.mark.parametrize("script", [ShortContact, ChangeOfSides])
def test_reads_wait_until_they_can_see_the_update_of_the_other_side(script):
    told(script, 0)
