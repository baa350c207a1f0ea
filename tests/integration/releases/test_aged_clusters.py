"""Nodes and hubs of an earlier release replicate with a cluster in which many members have come and gone."""

import asyncio
from pathlib import Path

import pytest

from crdts import GCounter, ORSet
from crdts.causality.version_vector import LARGE
from replication import Node, Settings
from replication.keys.states.short_contexts import DEPARTED_MIN
from tests.helpers import ended_logs
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS, Replica
from tests.integration.releases.ledger import Ledger

pytestmark = pytest.mark.soak

PODS = [f"pod-{number:02}" for number in range(2 * DEPARTED_MIN + 2)]
"""Enough for two rows of former members, of which one implies the other."""


def old_journal(folder: Path) -> str:
    """Return a journal with enough ended logs for differences and large vectors. As many real pods take too long."""
    asyncio.run(ended_logs.age(ended_logs.ended(LARGE), folder / "old.db"))
    return str(folder / "old.db")


def age(ledger: Ledger, peer: Replica, pods: list[str], *, is_hub: bool = False) -> None:
    """Let nodes of this release join, change two keys and leave. They run in this process, which is far quicker."""

    async def visit(name: str, **options: str) -> None:
        settings = Settings(gossip_interval_seconds=0.1)
        async with Node.open("memory://", replica_id=name, peers=[peer.address], settings=settings, **options) as node:
            await node.sync(PATIENCE_SECONDS)
            await node.replicator.update("hits", GCounter, GCounter.increment)
            await node.replicator.update("visitors", ORSet, lambda names: names.add(name))
            await node.leave(PATIENCE_SECONDS)

    for pod in pods:
        asyncio.run(visit(pod, cluster=CLUSTER, **{"secret": peer.do("add_device", pod)} if is_hub else {}))
        ledger.keys["hits"] = ledger.keys.get("hits", 0) + 1
        ledger.keys["visitors"] = sorted([*ledger.keys.get("visitors", ()), pod])


def use_old_keys(ledger: Ledger, *replicas: Replica) -> None:
    """Let each replica change the keys that all pods have changed. A read at all replicas must show that at once."""
    ledger.write(*replicas)
    ledger.settle(*replicas)
    for writer, reader in zip(replicas, [*replicas[1:], replicas[0]], strict=True):
        writer.do("update", "visitors", "ORSet", "remove", ledger.keys["visitors"].pop(0))
        writer.do("update", "hits", "GCounter", "increment")
        ledger.keys["hits"] += 1
        assert reader.do("get", "hits", "GCounter", replicas=len(replicas)) == ledger.keys["hits"]
    ledger.settle(*replicas)
    assert all(len(replica.do("held")) > LARGE for replica in replicas)


def test_old_nodes_follow_a_cluster_while_it_ages_and_join_it_afterwards(old, new, site, ledger, tmp_path):
    berlin = site.node("berlin", url=old_journal(tmp_path)).start(new)
    lisbon = site.node("lisbon", peers=[berlin]).start(old)
    age(ledger, berlin, PODS)
    # These two cannot dial each other, so a node of each release passes on their questions.
    vienna = site.node("vienna", peers=[lisbon], listen=None).start(new)
    oslo = site.node("oslo", peers=[berlin], listen=None).start(new)
    use_old_keys(ledger, berlin, lisbon, oslo, vienna)

    berlin.compact()
    rome = site.node("rome", peers=[berlin]).start(old)
    use_old_keys(ledger, berlin, lisbon, oslo, vienna, rome)
    assert rome.do("lacks_entries")
    ledger.delete(oslo, "hits")
    ledger.delete(rome, "visitors")
    ledger.settle(berlin, lisbon, oslo, vienna, rome)


def test_a_hub_of_either_release_serves_an_aged_space(releases, old, new, site, ledger, tmp_path):
    if releases[0] is old:  # it warns if a pod takes two of the short rounds to stop
        site.expected_warnings.append("pod-.* was removed from the cluster")
    hub = site.hub().start(releases[0])
    hub.do("add_space")
    secret = hub.do("add_device", "van")
    van = site.node("van", peers=[hub], url=old_journal(tmp_path), listen=None, secret=secret).start(new)
    ledger.add(van, "cart", "milk", replicas=2)
    age(ledger, hub, PODS, is_hub=True)
    till = site.device("till", hub).start(old)
    use_old_keys(ledger, hub, till, van)
    ledger.delete(till, "hits")
    ledger.delete(van, "visitors")
    ledger.settle(hub, till, van)


def test_an_old_node_gets_only_the_changes_of_thousands_of_logs(old, new, site, ledger, tmp_path):
    paths = [tmp_path / f"{name}-aged.db" for name in "abc"]
    asyncio.run(ended_logs.age(ended_logs.ended(3_000), *paths))
    berlin = site.node("berlin", url=str(paths[0])).start(new)
    oslo = site.node("oslo", peers=[berlin], url=str(paths[1]), listen=None).start(new)
    lisbon = site.node("lisbon", peers=[berlin], url=str(paths[2]), listen=None).start(old)
    ledger.write(berlin, oslo, lisbon)
    ledger.settle(berlin, oslo, lisbon)
    before = berlin.do("sent_bytes") + lisbon.do("sent_bytes")
    for item in range(10):
        ledger.add(oslo, "cart", str(item), replicas=3)
    assert berlin.do("sent_bytes") + lisbon.do("sent_bytes") - before < 3_000 * len("gone~00000000")
    for release in (old, new):
        oslo.restart(release)
        ledger.write(oslo)
        ledger.settle(berlin, oslo, lisbon)


def test_a_hub_with_thousands_of_logs_changes_its_release_beside_devices_of_both(old, new, site, ledger, tmp_path):
    asyncio.run(ended_logs.age(ended_logs.ended(3_000), tmp_path / "aged.db"))
    hub = site.hub().start(old)
    hub.do("add_space")
    secret = hub.do("add_device", "van")
    van = site.node("van", peers=[hub], url=str(tmp_path / "aged.db"), listen=None, secret=secret).start(new)
    till = site.device("till", hub).start(old)
    for release in (new, old, new):
        ledger.write(van, till)
        ledger.settle(hub, van, till)
        hub.restart(release)
        assert hub.do("devices").keys() == {"van", "till"}
    ledger.settle(hub, van, till)
