"""After members have changed, a call at a majority waits for their reports. Otherwise it waits for nothing."""

import pytest

from replication.core.effects import Agreed
from replication.core.messages import Answer, Digest, Entries, Fence, Question
from replication.core.quorums.questions import OF_A_MAJORITY
from replication.core.quorums.roll_call import FETCH_SECONDS_MAX, REPORT_SECONDS_MAX
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import NOTHING, Replica, Told, digest, entries, vector

PATIENT = Settings(suspect_after_seconds=600, dead_after_seconds=1200)


def with_two_new_peers(settings=None) -> Replica:
    return Replica(settings=settings).meet("ben").meet("carla")


def report(anna: Replica, peer: str, held=NOTHING) -> None:
    anna.hear(peer, digest(peer, held, rosters=anna.rosters))


def call(anna: Replica) -> None:
    anna.announced.clear()
    for token in ("write", "read"):
        anna.do(anna.core.call_roll(anna.now, token, is_read=token == "read"))


def ended(anna: Replica) -> list:
    return [each.token for each in anna.announced if isinstance(each, Agreed)]


def test_a_write_waits_for_all_reports_and_a_read_also_for_the_entries_in_the_first_ones():
    anna = with_two_new_peers()
    call(anna)
    report(anna, "ben", vector(ben=1))
    report(anna, "ben", vector(ben=9))
    assert ended(anna) == []
    report(anna, "carla")
    assert ended(anna) == ["write"]
    anna.hear("ben", Entries(entries("ben~1", 1, 1)))
    assert ended(anna) == ["write", "read"]
    assert not anna.core.is_roll_call_open


def test_a_member_behind_a_peer_reports_by_its_answer_to_one_shared_question():
    anna = Replica().meet("ben").hear_of("ben", Told("carla"))
    call(anna)
    [question] = anna.messages(Question)
    assert ended(anna) == []
    anna.hear("ben", Answer("anna", question.number, "carla", NOTHING))
    assert ended(anna) == ["write", "read"]
    assert not anna.wait(10).messages(Question)


def test_without_callers_no_member_is_asked_and_a_later_read_still_fetches_what_gossip_has_shown():
    anna = Replica().meet("ben")
    for _ in range(8):
        anna.wait(1).hear_of("ben", Told("carla", vector(carla=1)))
    call(anna)
    assert (ended(anna), anna.messages(Question)) == (["write"], [])
    anna.hear("ben", Entries(entries("carla~1", 1, 1)))
    assert ended(anna) == ["write", "read"]


def test_a_removal_voids_earlier_reports():
    anna = with_two_new_peers()
    report(anna, "ben")
    report(anna, "carla")
    anna.wait(1).meet("dora")
    call(anna)
    report(anna, "ben")
    anna.do(anna.core.remove(anna.now, "carla"))
    report(anna, "ben", vector(carla=1))  # the handover
    report(anna, "dora")
    assert ended(anna) == ["write"]


def test_after_the_removal_of_an_unknown_replica_peers_are_told_and_only_their_answers_count():
    anna = with_two_new_peers()
    report(anna, "ben")
    report(anna, "carla")
    anna.wait(1).take_sent()
    visitor = Fence("dora", NOTHING)
    anna.hear("ben", digest("ben", rosters=anna.rosters, fences=[visitor]))
    call(anna)
    told, question = [sent for peer, sent in anna.take_sent() if peer == "carla"]
    assert (told.fences, ended(anna)) == ((visitor,), [])
    anna.hear("ben", Answer("anna", question.number, "ben", NOTHING))
    anna.hear("carla", Answer("anna", question.number, "carla", vector(carla=1)))
    assert ended(anna) == ["write"]


@pytest.mark.parametrize("message", [Question("ben", 2, NOTHING), Answer("carla", 1, "ben", NOTHING)])
def test_a_change_is_passed_on_ahead_of_a_question_or_an_answer(message):
    anna = with_two_new_peers().meet("dora").hear("carla", Question("carla", 1, NOTHING))
    anna.take_sent()
    anna.hear("ben", digest("ben", fences=[Fence("dora", NOTHING)]), message)
    first, second = [sent for peer, sent in anna.take_sent() if peer == "carla"]
    assert (type(first), first.fences, second) == (Digest, (Fence("dora", NOTHING),), message)


def test_no_change_is_put_ahead_of_a_question_for_a_majority():
    anna = with_two_new_peers().meet("dora")
    anna.hear("ben", digest("ben", fences=[Fence("dora", NOTHING)]), Question("ben", OF_A_MAJORITY, NOTHING))
    assert not anna.messages(Digest, "carla")


def test_silent_members_delay_calls_only_once():
    anna = with_two_new_peers()
    call(anna)
    assert ended(anna.wait(2)) == []
    assert ended(anna.wait(2)) == ["write", "read"]
    call(anna)
    assert ended(anna) == ["write", "read"]


def test_no_call_passes_living_members_that_have_not_reported_after_two_changes():
    anna = with_two_new_peers(PATIENT)
    call(anna)
    assert ended(anna.wait(10 * REPORT_SECONDS_MAX)) == []


def test_after_a_single_change_a_living_member_delays_writes_only_once():
    anna = Replica(settings=PATIENT).meet("ben")
    call(anna)
    assert ended(anna.wait(REPORT_SECONDS_MAX - 1)) == []
    assert ended(anna.wait(2)) == ["write"]
    call(anna)
    assert ended(anna) == ["write"]


def test_the_entries_of_a_silent_member_delay_reads_only_once():
    anna = with_two_new_peers()
    report(anna, "ben", vector(ben=1))
    report(anna, "carla")
    call(anna)
    assert ended(anna.wait(2)) == ["write"]
    assert ended(anna.wait(2)) == ["write", "read"]
    assert not anna.wait(10).core.is_roll_call_open


def test_a_read_waits_for_the_entries_of_a_living_member_until_it_no_longer_reports_them():
    anna = Replica(settings=PATIENT).meet("ben").hear_of("ben", Told("carla"))
    call(anna)

    def answer(held):
        anna.hear("ben", Answer("anna", anna.messages(Question)[-1].number, "carla", held))

    for number in (1, 9):
        answer(vector(carla=number))
        assert ended(anna.wait(FETCH_SECONDS_MAX + 2)) == ["write"]
    answer(NOTHING)  # it was restored
    assert ended(anna) == ["write", "read"]


def test_a_caller_that_gave_up_is_not_told():
    anna = with_two_new_peers()
    call(anna)
    anna.core.give_up("write")
    anna.core.give_up("read")
    assert ended(anna.wait(5)) == []


def test_restarts_begin_no_roll_call():
    anna = with_two_new_peers()
    anna.start()
    anna.meet("ben", vector(ben=1000), incarnation=2)
    assert not anna.core.is_roll_call_open


def test_a_space_needs_no_roll_call():
    anna = Replica().meet("hub").hear_of("hub", Told("carla"))
    anna.core.meet_hub("hub")
    anna.take_sent()
    call(anna)
    assert (ended(anna), anna.sent) == (["write", "read"], [])
