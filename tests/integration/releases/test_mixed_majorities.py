"""Calls at a majority succeed while members of two releases join, leave and die."""

import pytest

pytestmark = pytest.mark.soak

PATIENT = {"suspect_after_seconds": 600, "dead_after_seconds": 1200}


def test_calls_at_a_majority_succeed_while_members_change(releases, new, site, ledger):
    def write_and_read(element: str, **quorum) -> None:
        ledger.add(caller, "orders", element, replicas="majority", **quorum)
        assert caller.do("get", "orders", "ORSet", replicas="majority", **quorum) == ledger.keys["orders"]

    one, other = releases
    centre = site.node("centre").start(one)
    caller = site.node("caller", peers=[centre], settings=PATIENT).start(new)
    far = site.node("far", peers=[centre]).start(other)
    leaver = site.node("leaver", peers=[centre, caller]).start(new)
    ledger.add(caller, "orders", "first", replicas=4)
    write_and_read("after the joins")
    leaver.do("leave")
    leaver.stop()
    write_and_read("after a leave")

    far.kill()
    newcomer = site.node("newcomer", peers=[centre]).start(other)
    ledger.add(caller, "orders", "with the newcomer", replicas=3)
    # The dead member seems alive to the patient caller, so a read or a fetch there would fail. After one join, a wait
    # for a majority does not.
    ledger.add(caller, "orders", "after a death")
    caller.do("wait_until_held", "majority")
    assert newcomer.do("get", "orders", "ORSet", replicas="majority") == ledger.keys["orders"]
