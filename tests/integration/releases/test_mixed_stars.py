"""Quorums are reached through a centre of either release."""

import pytest

from tests.integration.releases.driver import Replica
from tests.integration.releases.ledger import Ledger

pytestmark = pytest.mark.soak


def write_and_read_at_quorums(ledger: Ledger, centre: Replica, leaves: list[Replica]) -> None:
    for leaf in leaves:
        ledger.add(leaf, "known", leaf.name, replicas=len(leaves) + 1)
    ledger.write(centre)
    for writer, reader in zip(leaves, [*leaves[1:], leaves[0]], strict=True):
        ledger.add(writer, "majority", writer.name, replicas="majority")
        assert reader.do("get", "majority", "ORSet", replicas="majority") == ledger.keys["majority"]
        reader.do("wait_until_held", "all")
        assert [leaf.do("get", "majority", "ORSet") for leaf in leaves] == [ledger.keys["majority"]] * len(leaves)
    ledger.settle(centre, *leaves)


def test_the_leaves_of_a_star_reach_quorums(releases, site, ledger):
    one, other = releases
    centre = site.node("centre").start(one)
    leaves = [site.node(f"leaf-{n}", peers=[centre]).start(each) for n, each in enumerate([other, other, one])]
    write_and_read_at_quorums(ledger, centre, leaves)


def test_new_devices_reach_quorums_through_an_old_hub(old, new, site, ledger):
    hub = site.hub().start(old)
    hub.do("add_space")
    write_and_read_at_quorums(ledger, hub, [site.device(name, hub).start(new) for name in ("till", "van", "desk")])
