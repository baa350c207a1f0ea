"""In a mesh, a sender names the past that the receiver gets from its writer, and the receiver waits for it."""

import pytest

from replication.core.exchange.pasts import JITTER_SECONDS, THIN_LINK_SECONDS
from replication.core.inputs.rounds import LATE_SECONDS
from replication.core.messages import Digest, Entries, EntriesAfter, Fork, Past, Question
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, entries, entry, vector

ANSWER = entry("carla~1", 1)


def after_ben(number=1, *answers):
    """Return Carla's entries, which come after entries of Ben."""
    return EntriesAfter(answers or (ANSWER,), 0, (Past(0, vector(ben=number), bytes(4)),))


def receiver(**options) -> Replica:
    return Replica(**options).meet("ben").meet("carla").wait(0.0)


def sender(*, waits=True) -> Replica:
    """Return Carla, who holds two entries of Ben. Anna is connected with both."""
    carla = Replica("carla").meet("ben").meet("anna", neighbours=["ben", "carla"])
    if waits:
        carla.core.waiting("anna")
    return carla.hear("ben", Entries(entries("ben~1", 1, 2)))


def sent_entries(replica, peer):
    return [message for to, message in replica.take_sent() if to == peer and isinstance(message, Entries)]


def requests_to_begin_again(replica):
    return [each for each in replica.messages(Digest, "carla") if each.beginning]


def test_a_past_that_its_writer_sends_is_only_named():
    (message,) = sent_entries(sender().write(), "anna")
    assert [each.log_id for each in message.entries] == ["carla~1"]
    assert [(past.index, past.vector) for past in message.pasts] == [(0, vector(ben=2))]


def test_a_peer_that_does_not_wait_gets_the_past_itself():
    (message,) = sent_entries(sender(waits=False).write(), "anna")
    assert (type(message), [each.log_id for each in message.entries]) == (Entries, ["ben~1", "ben~1", "carla~1"])


def test_a_question_makes_the_sender_name_what_it_holds_but_not_what_comes_later():
    carla = sender().hear("anna", Question("anna", 1, vector()))
    assert [(each.entries, each.pasts[0].vector) for each in sent_entries(carla, "anna")] == [((), vector(ben=2))]
    assert sent_entries(carla.hear("ben", Entries(entries("ben~1", 3, 4))), "anna") == []


def test_an_entry_is_stored_only_after_its_named_past():
    anna = receiver().hear("carla", after_ben(2)).hear("ben", Entries(entries("ben~1", 1, 1)))
    assert anna.held == vector(ben=1)
    anna.hear("ben", Entries(entries("ben~1", 2, 2)))
    assert [each.log_id for each in anna.log.page(vector(), 0, 10_000).entries] == ["ben~1", "ben~1", "carla~1"]
    assert requests_to_begin_again(anna.wait(2)) == []


def test_later_plain_entries_do_not_overtake_those_that_wait():
    anna = receiver().hear("carla", after_ben(), Entries((entry("dora~1", 1),)))
    assert anna.held == vector()
    assert anna.hear("ben", Entries(entries("ben~1", 1, 1))).held == vector(ben=1, carla=1, dora=1)


def test_backlogs_that_interleave_release_each_other():
    def past(index, **numbers):
        return Past(index, vector(**numbers), bytes(4))

    anna = receiver().hear("carla", EntriesAfter(entries("carla~1", 1, 2), 0, (past(0, ben=1), past(1, ben=2))))
    anna.hear("ben", EntriesAfter(entries("ben~1", 1, 2), 0, (past(1, carla=1),)))
    assert anna.held == vector(ben=2, carla=2)


def test_a_past_that_is_late_is_requested_from_the_sender_until_its_writer_is_first_again():
    anna = receiver().hear("carla", after_ben())
    assert requests_to_begin_again(anna.wait(JITTER_SECONDS / 2)) == []
    (request,) = requests_to_begin_again(anna.wait(JITTER_SECONDS))
    assert (request.neighbours, anna.held) == (("carla",), vector())
    anna.hear("carla", Entries((entry("ben~1", 1), ANSWER), beginning=1))
    assert anna.held == vector(ben=1, carla=1)
    anna.hear("ben", Entries(entries("ben~1", 1, 2))).take_sent()
    assert anna.wait(2).messages(Digest, "carla")[-1].neighbours == ("ben", "carla")


def test_a_late_writer_is_relied_on_again_after_a_while():
    anna = receiver().hear("carla", after_ben()).wait(1)
    assert anna.core._parts.neighbours.relied_on == ("carla",)
    assert anna.wait(LATE_SECONDS).core._parts.neighbours.relied_on == ("ben", "carla")


def test_a_writer_on_a_thin_link_is_awaited_briefly_although_it_makes_progress():
    anna = Replica().meet("ben", vector(ben=50)).meet("carla").wait(0.0).hear("carla", after_ben(50))
    for number in range(1, 4):
        anna.wait(0.3 * THIN_LINK_SECONDS).hear("ben", Entries((entry("ben~1", number),)))
    assert requests_to_begin_again(anna) == []
    assert requests_to_begin_again(anna.wait(0.2 * THIN_LINK_SECONDS))


def test_what_is_held_back_is_limited():
    anna = receiver(settings=Settings(incoming_bytes=1_000))
    anna.hear("carla", after_ben(1, *entries("carla~1", 1, 3, size=400)))
    assert len(requests_to_begin_again(anna)) == 1
    assert anna.hear("ben", Entries(entries("ben~1", 1, 1))).held == vector(ben=1)


@pytest.mark.parametrize("comes_first", ["past", "entry"])
def test_an_entry_that_builds_on_another_branch_of_a_forked_log_is_not_taken(comes_first):
    (message,) = sent_entries(sender().write(), "anna")
    steps = [("carla", message), ("ben", Entries(entries("ben~1", 1, 2, size=7)))]
    anna = receiver()
    for peer, sent in steps if comes_first == "entry" else reversed(steps):
        anna.hear(peer, sent)
    assert anna.held == vector(ben=2)
    assert [fork.log_id for fork in anna.messages(Fork, "carla")] == ["ben~1"]
