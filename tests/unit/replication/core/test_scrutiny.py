"""A false claim ends the connection of its sender, and changes nothing here."""

import pytest

from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.messages import Acknowledgement, Answer, Digest, Entries, Question, SnapshotRequest
from tests.unit.replication.core.replicas import Replica, Told, digest, entries, entry, vector


@pytest.fixture
def anna() -> Replica:
    """A replica that holds anna~1 up to 1 and ben~1 up to 2, and is connected with ben."""
    anna = Replica().meet("ben", vector(ben=2)).write().hear("ben", Entries(entries("ben~1", 1, 2)))
    assert anna.held == vector(anna=1, ben=2)
    anna.take_sent()
    return anna


def assert_refused(anna: Replica, reason: str) -> None:
    ((peer, said),) = anna.refused
    assert peer == "ben"
    assert reason in said
    assert anna.held == vector(anna=1, ben=2)
    assert anna.core.holders("anna~1", 2) == set()
    assert anna.announced == []


FUTURE = vector(anna=2)


def test_a_digest_that_claims_entries_we_have_not_written_is_rejected(anna):
    anna.announced.clear()
    anna.hear("ben", digest("ben", FUTURE))
    assert_refused(anna, "claims that anna~1 has a number that was never written")


def test_a_digest_whose_floor_is_above_what_its_sender_holds_is_refused(anna):
    anna.announced.clear()
    anna.hear("ben", digest("ben", vector(ben=2), floor=vector(ben=3)))
    assert_refused(anna, "has dropped operations that it never held")
    assert anna.messages(SnapshotRequest) == []


def test_a_digest_whose_staged_part_claims_entries_we_have_not_written_is_rejected(anna):
    anna.announced.clear()
    said = digest("ben", vector(ben=2))
    anna.hear("ben", Digest(said.own, said.floor, staged=FUTURE))
    assert_refused(anna, "claims that anna~1 has a number that was never written")


def test_an_acknowledgement_of_entries_we_have_not_written_is_rejected(anna):
    anna.announced.clear()
    anna.hear("ben", Acknowledgement(FUTURE))
    assert_refused(anna, "claims that anna~1 has a number that was never written")


def test_an_answer_that_claims_entries_we_have_not_written_is_rejected(anna):
    anna.do(anna.core.ask(0.0, "read", 2))
    (question,) = anna.messages(Question)
    anna.announced.clear()
    anna.hear("ben", Answer("anna", question.number, "ben", FUTURE))
    assert_refused(anna, "claims that anna~1 has a number that was never written")


def test_a_false_answer_that_a_peer_only_forwarded_is_ignored(anna):
    """The peer that only forwarded the answer is not at fault."""
    anna.meet("carla").do(anna.core.ask(0.0, "read", 2))
    question = anna.messages(Question)[0]
    anna.announced.clear()
    anna.hear("ben", Answer("anna", question.number, "carla", FUTURE))
    assert (anna.announced, anna.refused) == ([], [])


def test_a_row_that_claims_entries_we_have_not_written_counts_for_no_member(anna):
    anna.do(anna.core.wait_for(0.0, "next", "anna~1", 2, 2))
    anna.announced.clear()
    anna.hear_of("ben", Told("carla", FUTURE))
    anna.write()
    assert anna.core.holders("anna~1", 2) == {"anna"}
    assert (anna.announced, anna.refused) == ([], [])


def test_an_own_entry_that_was_never_written_is_an_error_of_the_peer(anna):
    anna.announced.clear()
    anna.hear("ben", Entries((entry("anna~1", 2),)))
    assert_refused(anna, "sent anna~1:2, which was never written here")


@pytest.mark.parametrize("number", [1, 2, 3])
def test_an_entry_with_a_wrong_checksum_is_refused(anna, number):
    whole = entry("ben~1", number)
    anna.announced.clear()
    anna.hear("ben", Entries((LogEntry("ben~1", number, "operations", whole.checksum ^ 1, whole.body),)))
    assert_refused(anna, f"sent ben~1:{number} with a wrong checksum")


def test_an_altered_copy_of_our_own_entry_is_rejected(anna):
    anna.announced.clear()
    anna.hear("ben", Entries((entry("anna~1", 1, size=99),)))
    assert (anna.core.forks["ben"].log_id, anna.held) == ("anna~1", vector(anna=1, ben=2))


def test_entries_before_a_false_one_are_kept(anna):
    lie = entry("ben~1", 4)
    anna.hear("ben", Entries((entry("ben~1", 3), LogEntry("ben~1", 4, "operations", 0, lie.body))))
    assert anna.held == vector(anna=1, ben=3)
    assert len(anna.refused) == 1


def test_a_claim_about_the_log_of_a_third_replica_is_accepted(anna):
    anna.hear("ben", digest("ben", VersionVector({"carla~1": 9})))
    assert anna.refused == []


def test_entries_after_a_refused_one_are_not_taken_while_the_connection_closes(anna):
    anna.hear("ben", Entries((entry("anna~1", 2),)), Entries((entry("ben~1", 3),)))
    assert anna.held == vector(anna=1, ben=2)
