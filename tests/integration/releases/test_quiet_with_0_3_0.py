"""Replicas of 0.3.0 keep their heartbeats, and take members with quiet connections for alive."""

import time

import pytest

from tests.helpers.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]

SUSPECTING = {"suspect_after_seconds": 0.5, "dead_after_seconds": 1.0}


def test_all_members_of_a_mixed_space_stay_alive_while_nothing_happens(old, new, site):
    hub = site.hub().start(new)
    hub.do("add_space")
    quiet = site.device("till", hub).start(new, settings={"quiet": True})
    loud = site.device("van", hub).start(old, settings=SUSPECTING)
    quiet.do("update", "cart", "ORSet", "add", "milk", replicas=3)

    def is_quiet_and_alive():
        before = quiet.do("sent_bytes"), loud.do("sent_bytes")
        time.sleep(2 * SUSPECTING["dead_after_seconds"])
        assert quiet.do("sent_bytes") == before[0]
        assert loud.do("sent_bytes") > before[1]
        for replica in hub, quiet, loud:
            assert set(replica.do("members").values()) == {"alive"}

    eventually(is_quiet_and_alive)
    loud.do("update", "cart", "ORSet", "add", "tea", replicas="all")
    assert quiet.do("get", "cart", "ORSet") == ["milk", "tea"]
