"""Replicas that were removed over the years neither make every digest larger nor end replication."""

import pytest

from replication import wire
from replication.core.effects import Remember
from replication.core.message_fields import FENCES_MAX
from replication.core.messages import Digest, Entries, Fence
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, digest, entry, vector


def fences(count):
    return [Fence(f"pod-{number}", vector()) for number in range(count)]


def told(replica, peer):
    """Return the fences that a peer was sent since the last call."""
    sent = [fence for message in replica.messages(Digest, peer) for fence in message.fences]
    replica.take_sent()
    return sent


def test_a_peer_is_told_of_a_removal_once_on_each_connection():
    anna = Replica().meet("ben", fences=fences(3)).wait(0.6)
    anna.take_sent()
    anna.write().wait(0.6)
    assert anna.messages(Digest, "ben")
    assert told(anna, "ben") == []
    anna.do(anna.core.disconnected(anna.now, "ben"))
    anna.do(anna.core.connected(anna.now, "ben"))
    assert told(anna, "ben") == fences(3)


def test_a_fence_that_is_raised_is_told_again():
    anna = Replica().meet("ben").meet("carla", fences=fences(2))
    anna.is_slow = True
    anna.hear("ben", Entries((entry("ben~1", 1),)))
    anna.do(anna.core.remove(0.0, "ben"))
    anna.take_sent()
    anna.is_slow = False
    anna.store()
    assert told(anna.wait(0.6), "carla") == [Fence("ben", vector(ben=1))]


def test_removals_are_repeated_where_messages_can_be_lost():
    anna = Replica(settings=Settings(ordered=False)).meet("ben", fences=fences(3)).wait(0.6)
    anna.take_sent()
    anna.hear("ben", digest("ben", asks=True))
    assert told(anna, "ben") == fences(3)


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [True, False])
def test_more_removals_than_fit_in_a_digest_are_told_in_several(ordered):
    removed = fences(FENCES_MAX + 1)
    anna = Replica(settings=Settings(ordered=ordered))
    anna.meet("ben", fences=removed[:-1]).hear("ben", digest("ben", fences=removed[-1:]))
    anna.do(anna.core.connected(0.0, "carla"))
    read = [wire.decode(wire.encode(message)) for message in anna.wait(0.1).messages(Digest, "carla")]
    assert {fence.replica_id for message in read for fence in message.fences} == set(anna.core.fences)


def test_the_removals_of_one_digest_are_stored_together():
    anna = Replica().meet("ben")
    stored = anna.stored_while(lambda: anna.hear("ben", digest("ben", fences=fences(3))))
    assert sorted(persist.name for persist in stored if isinstance(persist, Remember)) == ["fences"]
