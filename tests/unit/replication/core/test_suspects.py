"""The form in which a digest names the members that its sender suspects."""

import json

from replication import wire
from tests.helpers.samples import for_each_sample
from tests.unit.replication.core.replicas import Replica


def dora_after(sample, *connected: str) -> Replica:
    """The sample is the first digest of anna to dora. It has just heard carla, and ben 20 seconds ago."""
    dora = Replica("dora")
    for peer in ("anna", *connected):
        dora.do(dora.core.connected(dora.now, peer))
    return dora.hear("anna", wire.decode(bytes.fromhex(json.loads(sample.read_text())["digest"])))


@for_each_sample("suspects-1.json")
def test_a_newcomer_suspects_the_members_that_its_peer_suspects(sample):
    members = dora_after(sample).core._parts.members
    assert (members.unheard(0.0), members.is_present("ben"), members.is_present("carla")) == (["ben"], False, True)


@for_each_sample("suspects-1.json")
def test_it_does_not_suspect_a_member_that_has_connected(sample):
    assert dora_after(sample, "ben").core._parts.members.unheard(0.0) == []
