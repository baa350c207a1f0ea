"""Repeated removals, late joins, new homes and large deletions beside a node of the last release."""

import asyncio

import pytest

from crdts import GCounter
from tests.helpers.many_writers import LONG_NAMES, fill, written_by
from tests.integration.releases.driver import CommandError

pytestmark = pytest.mark.slow


def test_a_repeated_removal_is_refused_if_it_has_missed_an_addition_of_an_old_node(old, new, site):
    def unblock(request_id: str, **quorum) -> None:
        asia.do("update", "blocked", "ORSet", "remove", "bob", replicas="majority", request_id=request_id, **quorum)

    eu = site.node("eu").start(old)
    asia = site.node("asia", peers=[eu]).start(new)
    eu.do("update", "blocked", "ORSet", "add", "bob", replicas=2)
    asia.go_offline(new)
    eu.do("update", "blocked", "ORSet", "add", "bob")
    with pytest.raises(CommandError, match="QuorumTimeoutError"):
        unblock("once", timeout=0.01)
    asia.restart(new)
    with pytest.raises(CommandError, match="repeat only the removal"):
        unblock("once")
    unblock("again")
    assert eu.do("get", "blocked", "ORSet") == []


def test_a_site_waits_although_old_nodes_have_joined_it_and_goes_on_after_a_removal(old, new, site):
    c = site.node("c").start(new)
    lost = [site.node(name, peers=[c]).start(old) for name in "ab"]
    for replica in (c, *lost):
        replica.do("update", "hits", "GCounter", "increment", replicas=3)
    c.do("get", "hits", "GCounter", replicas=3)
    for replica in lost:
        replica.kill()
    for name in "de":
        site.node(name, peers=[c]).start(old)
    c.do("get", "hits", "GCounter", replicas=3)
    with pytest.raises(CommandError, match="b has not confirmed the last change"):
        c.do("get", "hits", "GCounter", replicas="majority", timeout=5)
    c.do("remove", "a")
    assert c.do("get", "hits", "GCounter", replicas="majority") == 3


def test_a_new_home_takes_the_word_of_an_old_node_for_a_site_that_is_off(old, new, site):
    lisbon = site.node("lisbon").start(old)
    oslo = site.node("oslo", peers=[lisbon]).start(old)
    lisbon.do("update", "hits", "GCounter", "increment", replicas=2)
    oslo.stop()
    berlin = site.node("berlin", peers=[lisbon, oslo]).start(new)
    assert berlin.do("reserve_at_home", "1", "ada") == {"1": "ada"}


def test_an_old_node_applies_the_deletion_of_a_counter_with_thousands_of_writers(old, new, site, tmp_path):
    site.expected_warnings.append("this journal holds")
    for name in ("berlin", "lisbon"):
        asyncio.run(fill(tmp_path / f"{name}.db", {"hits": written_by(LONG_NAMES, GCounter, GCounter.increment)}))
    lisbon = site.node("lisbon").start(old)
    berlin = site.node("berlin", peers=[lisbon]).start(new)
    assert lisbon.do("keys") == {"hits": len(LONG_NAMES)}
    berlin.do("delete", "hits")
    berlin.do("wait_until_held", 2)
    assert lisbon.do("get", "hits", "GCounter", replicas=2) == 0
    assert lisbon.do("keys") == {}
    lisbon.do("update", "hits", "GCounter", "increment", replicas=2)
    assert berlin.do("get", "hits", "GCounter", replicas=2) == 1
