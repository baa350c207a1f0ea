"""A replica that stops before its next gossip round still knows where the members listen."""

import pytest
from msgspec.structs import replace

from replication.core.messages import Introduction
from tests.unit.replication.core.replicas import Replica, digest


@pytest.mark.parametrize("teller", ["ben", "carla"])
def test_a_new_address_is_stored_at_once(teller):
    anna = Replica().meet("ben", introductions=[Introduction("carla", 1, "old:1")]).meet("carla")
    if teller == "ben":
        anna.hear("ben", digest("ben", introductions=[Introduction("carla", 2, "new:1")]))
    else:
        said = digest("carla", incarnation=2)
        anna.hear("carla", replace(said, own=replace(said.own, address="new:1")))
    anna.start()
    assert {member.replica_id: member.address for member in anna.core.members(0.0)}["carla"] == "new:1"
