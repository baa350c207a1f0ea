"""Entries of peers are stored if they are the next ones. Others are requested again, or are an error of the sender."""

import pytest

from replication.core.effects import Receive
from replication.core.messages import Acknowledgement, Cursor, Digest, Entries, Fence, SnapshotChunk
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, digest, entries, entry, vector

UNORDERED = Settings(ordered=False)
SMALL = Settings(incoming_bytes=100)


def test_entries_are_stored_and_then_acknowledged():
    anna = Replica().meet("ben")
    anna.is_slow = True
    anna.hear("ben", Entries(entries("ben~1", 1, 3)))
    assert [type(persist) for persist in anna.waiting] == [Receive]
    assert anna.sent == []
    anna.store()
    assert anna.take_sent() == [("ben", anna.acknowledgement(vector(ben=3)))]


def test_a_duplicate_is_ignored():
    anna = Replica().meet("ben")
    anna.hear("ben", Entries(entries("ben~1", 1, 2)), Entries(entries("ben~1", 1, 3)), Entries(entries("ben~1", 2, 3)))
    assert anna.held == vector(ben=3)
    assert anna.log.state.position == 3
    assert anna.refused == []


def test_a_writer_gets_one_acknowledgement_although_another_peer_has_brought_its_entries_first():
    anna = Replica().meet("ben").meet("carla").hear("carla", Entries(entries("ben~1", 1, 2)))
    anna.take_sent()
    anna.hear("ben", Entries(entries("ben~1", 1, 1)), Entries(entries("ben~1", 2, 2)))
    assert anna.take_sent() == [("ben", anna.acknowledgement(vector(ben=2)))]


def test_a_duplicate_is_ignored_while_the_first_is_being_stored():
    anna = Replica().meet("ben").meet("carla")
    anna.is_slow = True
    anna.hear("ben", Entries(entries("ben~1", 1, 2))).hear("carla", Entries(entries("ben~1", 1, 2)))
    assert len(anna.waiting) == 1


def test_over_an_ordered_transport_a_gap_is_the_fault_of_its_sender():
    anna = Replica().meet("ben").hear("ben", Entries((entry("ben~1", 1), entry("ben~1", 3))))
    assert anna.refused == [("ben", "sent ben~1:3 where 2 was next")]
    assert anna.held == vector(ben=1)


def test_over_an_unordered_transport_a_gap_is_asked_for_at_once():
    anna = Replica(settings=UNORDERED).meet("ben").hear("ben", Entries((entry("ben~1", 2),)))
    (asked,) = anna.messages(Digest)
    assert (asked.beginning, asked.own.vector, anna.refused) == (1, vector(), [])


def test_entries_sent_before_the_transfer_restarted_are_ignored():
    """It may be the next entry of its log, but depend on an entry that was not accepted."""
    anna = Replica(settings=UNORDERED).meet("ben").hear("ben", Entries((entry("ben~1", 2),)))
    anna.hear("ben", Entries((entry("carla~1", 1),)))
    assert anna.held == vector()
    anna.hear("ben", Entries((*entries("ben~1", 1, 2), entry("carla~1", 1)), beginning=1))
    assert anna.held == vector(ben=2, carla=1)


def test_a_restart_request_that_may_be_lost_is_repeated():
    anna = Replica(settings=UNORDERED).meet("ben").hear("ben", Entries((entry("ben~1", 2),)))
    anna.take_sent()
    anna.hear("ben", Entries((entry("ben~1", 3),)))
    assert [asked.beginning for asked in anna.messages(Digest)] == [1]


def test_an_acknowledgement_that_may_be_lost_is_repeated():
    anna = Replica(settings=UNORDERED).meet("ben").hear("ben", Entries(entries("ben~1", 1, 2)))
    anna.take_sent()
    anna.hear("ben", Entries(entries("ben~1", 1, 2)))
    assert anna.messages(Acknowledgement) == [anna.acknowledgement(vector(ben=2))]


def test_over_an_ordered_transport_acknowledgements_are_not_repeated():
    anna = Replica().meet("ben").hear("ben", Entries(entries("ben~1", 1, 2)))
    anna.take_sent()
    anna.hear("ben", Entries(entries("ben~1", 1, 2)))
    assert anna.sent == []


def test_the_queue_for_the_disk_is_limited_and_the_rest_is_requested_later():
    anna = Replica(settings=SMALL).meet("ben").wait(0.0)
    anna.is_slow = True
    anna.hear("ben", Entries(entries("ben~1", 1, 9, size=60)))
    (receive,) = anna.waiting
    assert len(receive.entries) == 2  # one more than fits, so that a large entry can get through
    anna.hear("ben", Entries((entry("ben~1", 10),))).wait(2.0)
    assert len(anna.waiting) == 1
    anna.is_slow = False
    anna.store()
    anna.take_sent()
    anna.wait(1.0)
    assert [(asked.beginning, asked.own.vector) for asked in anna.messages(Digest)] == [(1, vector(ben=2))]
    assert anna.refused == []


def test_entries_that_could_not_be_stored_are_requested_from_all_peers_again():
    anna = Replica().meet("ben").meet("carla")
    anna.is_slow = True
    anna.hear("ben", Entries(entries("ben~1", 1, 2)))
    anna.fail()
    anna.is_slow = False
    anna.wait(1.0)
    assert {asked.beginning for asked in anna.messages(Digest)} == {1}
    anna.hear("carla", Entries(entries("ben~1", 1, 2), beginning=1))
    assert anna.held == vector(ben=2)


def test_a_gap_after_we_dropped_entries_is_not_the_fault_of_the_sender():
    anna = Replica().meet("ben")
    anna.is_slow = True
    anna.hear("ben", Entries(entries("ben~1", 1, 2)))
    anna.fail()
    anna.hear("ben", Entries(entries("ben~1", 3, 4), beginning=1))
    assert anna.refused == []
    assert anna.waiting == []


@pytest.mark.parametrize("settings", [None, UNORDERED])
def test_no_entry_beyond_a_fence_is_accepted(settings):
    anna = (
        Replica(settings=settings).meet("ben").meet("carla", vector(ben=1)).hear("carla", Entries((entry("ben~1", 1),)))
    )
    anna.hear("carla", digest("carla", vector(ben=1), fences=[Fence("ben", vector(ben=2))]))
    anna.hear("carla", Entries(entries("ben~1", 2, 3)))
    assert anna.held == vector(ben=2)
    assert [peer for peer, _ in anna.wait(2).refused] == ["ben"]


def test_failed_entries_of_one_peer_do_not_end_the_snapshot_of_another():
    anna = Replica().meet("ben").meet("carla", vector(carla=5), floor=vector(carla=3))
    anna.hear("carla", digest("carla", vector(carla=5), floor=vector(carla=3)))
    anna.is_slow = True
    anna.hear("ben", Entries((entry("ben~1", 1),)))
    anna.fail()
    anna.is_slow = False
    anna.hear("carla", SnapshotChunk(Cursor(), vector(carla=5), (), (), None))
    assert anna.held == vector(carla=5)


def test_a_message_without_anything_in_it_does_no_harm():
    anna = Replica(settings=UNORDERED).meet("ben").hear("ben", Entries(()))
    assert (anna.held, anna.refused) == (vector(), [])
