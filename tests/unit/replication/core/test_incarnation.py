"""Newer reports replace older ones, even after a restart or when a disk was restored from a backup."""

from replication.core.members.roster import INCARNATION_MAX
from replication.core.messages import Claim, Digest, Introduction
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, Told, connect, converse, digest, disconnect, vector

FIRST, SECOND, THIRD = 1, 2, 3


def spoken(replica: Replica, peer: str = "ben") -> int:
    """Return the incarnation that a replica reports to a peer first."""
    replica.do(replica.core.connected(replica.now, peer))
    (said,) = replica.messages(Digest, peer)
    return said.own.incarnation


def test_each_start_is_counted_durably():
    anna = Replica()
    assert anna.facts["incarnation"] == b"+%d" % FIRST
    anna.start()
    assert anna.facts["incarnation"] == b"+%d" % SECOND


def test_reports_after_a_restart_have_a_higher_incarnation():
    anna = Replica()
    said = [spoken(anna, peer) for peer in ("ben", "carla")]
    anna.start()
    said += [spoken(anna, peer) for peer in ("ben", "carla")]
    assert said == [FIRST, FIRST, SECOND, SECOND]


def test_a_reported_incarnation_that_we_never_had_is_durably_superseded():
    anna = Replica().meet("ben").hear_of("ben", Told("anna", incarnation=SECOND))
    assert anna.facts["incarnation"] == b"+%d" % THIRD
    assert spoken(anna, "carla") == THIRD


def test_a_false_report_about_us_is_corrected_with_a_higher_incarnation():
    anna = Replica().meet("ben", vector(ben=1))
    of_us = Claim(vector(ben=1), anna.bits("anna"))
    anna.hear("ben", digest("ben", vector(ben=1), rosters=anna.rosters, claims=[of_us]))
    assert anna.facts["incarnation"] == b"+%d" % SECOND
    assert {message.own.incarnation for message in anna.wait(0.6).messages(Digest, "ben")} == {SECOND}


def test_a_report_that_we_really_made_is_not_superseded():
    anna = Replica().meet("ben").write().hear_of("ben", Told("anna", vector(anna=1)))
    assert anna.facts["incarnation"] == b"+%d" % FIRST


def test_an_impossibly_high_incarnation_is_ignored():
    anna = Replica().meet("ben").hear_of("ben", Told("anna", incarnation=INCARNATION_MAX + 1))
    assert anna.facts["incarnation"] == b"+%d" % FIRST


def test_a_peer_with_an_old_incarnation_is_told_the_newest_one_until_it_uses_a_higher_one():
    anna = Replica().meet("ben").hear_of("ben", Told("ben", incarnation=7))
    anna.hear("ben", digest("ben")).wait(1.2)
    assert {told for message in anna.messages(Digest, "ben") for told in message.introductions} == {
        Introduction("ben", 7, "")
    }
    anna.hear("ben", digest("ben", incarnation=8)).wait(1.2)
    assert not any(message.introductions for message in anna.messages(Digest, "ben"))


def test_a_peer_is_told_what_others_report_about_it_if_its_own_report_is_older():
    anna = Replica().meet("ben", vector(ben=1)).meet("carla").hear_of("carla", Told("ben", vector(ben=5)))
    assert anna.core.members(0.0)[1].vector == vector(ben=1)
    anna.hear("ben", digest("ben", vector(ben=1), rosters=anna.rosters)).wait(0.6)
    told = [claim for message in anna.messages(Digest, "ben") for claim in message.claims]
    assert told == [Claim(vector(ben=5), anna.bits("ben"))]


def test_an_impossibly_high_incarnation_does_not_hide_later_reports():
    anna = Replica().meet("ben").hear_of("ben", Told("carla", incarnation=INCARNATION_MAX + 1))
    anna.hear_of("ben", Told("dora", incarnation=INCARNATION_MAX))
    anna.meet("carla", vector(carla=1)).meet("dora", vector(dora=1), incarnation=INCARNATION_MAX + 1)
    assert [member.vector for member in anna.core.members(0.0)[2:]] == [vector(carla=1), vector(dora=1)]


def test_reports_about_a_peer_are_sent_to_it_again_after_it_has_our_roster():
    anna = Replica().meet("ben", vector(ben=1)).meet("carla").hear_of("carla", Told("ben", vector(ben=5)))
    anna.hear("ben", digest("ben", vector(ben=1), rosters=(anna.rosters[0], 7))).wait(0.6)
    anna.take_sent()
    anna.hear("ben", digest("ben", vector(ben=1), rosters=anna.rosters)).wait(0.6)
    assert anna.messages(Digest, "ben")[0].claims == (Claim(vector(ben=5), anna.bits("ben")),)
    anna.hear("ben", digest("ben", vector(ben=1), rosters=anna.rosters, incarnation=2)).wait(1.2)
    assert not any(message.claims for message in anna.messages(Digest, "ben"))


def test_a_new_peer_that_reports_less_than_others_did_is_told_the_difference():
    anna = Replica().meet("carla").hear_of("carla", Told("ben", vector(carla=5))).meet("ben", vector(carla=1))
    anna.hear("ben", digest("ben", vector(carla=1), rosters=anna.rosters)).wait(0.6)
    assert anna.messages(Digest, "ben")[0].claims == (Claim(vector(carla=5), anna.bits("ben")),)


def test_two_replicas_converge_after_one_was_rolled_back():
    anna, ben, carla = Replica("anna"), Replica("ben"), Replica("carla")
    ben.start()
    connect(anna, ben)
    connect(ben, carla)
    for _ in range(8):
        for replica in (anna, ben, carla):
            replica.wait(0.6)
        converse(anna, ben, carla)
    ben.facts["incarnation"] = b"0"  # an old backup
    disconnect(anna, ben)
    disconnect(ben, carla)
    ben.start()
    assert ben.facts["incarnation"] == b"+%d" % FIRST
    connect(anna, ben)
    connect(ben, carla)
    for _ in range(8):
        for replica in (anna, ben, carla):
            replica.wait(0.6)
        converse(anna, ben, carla)
    assert ben.facts["incarnation"] == b"+%d" % THIRD
    assert anna.rosters == ben.rosters == carla.rosters


def test_a_rolled_back_peer_is_believed_on_its_own_connection():
    anna = Replica().meet("ben", vector(ben=5))
    anna.hear("ben", digest("ben", vector(ben=2)))
    assert anna.core.members(0.0)[1].vector == vector(ben=2)


def test_an_older_report_relayed_by_other_peers_is_ignored():
    anna = Replica().meet("ben").hear_of("ben", Told("carla", vector(carla=5)))
    anna.hear_of("ben", Told("carla", vector(carla=2)))
    assert anna.core.members(0.0)[2].vector == vector(carla=5)
    anna.hear_of("ben", Told("carla", vector(carla=3), incarnation=2))
    assert anna.core.members(0.0)[2].vector == vector(carla=3)


def test_a_digest_contains_the_address_at_which_we_listen():
    anna = Replica(address="127.0.0.1:7")
    anna.core.address = "127.0.0.1:8"
    anna.do(anna.core.connected(0.0, "ben"))
    assert anna.messages(Digest)[0].own.address == "127.0.0.1:8"


def test_late_reports_about_an_earlier_incarnation_are_ignored():
    anna = Replica(settings=Settings(ordered=False)).meet("ben").hear_of("ben", Told("carla", vector(carla=5)))
    late = digest("ben", rosters=anna.rosters, claims=[Claim(vector(carla=5), anna.bits("carla"))])
    anna.hear_of("ben", Told("carla", vector(carla=2), incarnation=2)).hear("ben", late)
    assert anna.core.members(0.0)[2].vector == vector(carla=2)


def test_a_journal_of_0_2_4_counts_on_from_its_incarnation():
    anna = Replica()
    anna.facts["incarnation"] = b"%d" % (2**51 + 2**32 - 1)
    anna.start()
    ben = Replica("ben")
    connect(anna, ben)
    converse(anna, ben)
    assert anna.facts["incarnation"] == b"+%d" % (2**51 + 2**32)
    assert [member.protocol_version for member in ben.core.members(0.0)] == [3, 3]


def test_the_newest_protocol_version_of_a_member_is_passed_on_with_its_incarnation():
    def versions():
        return {member.replica_id: member.protocol_version for member in anna.core.members(0.0)}

    anna = Replica().meet("ben", introductions=[Introduction("carla", 0, "")])
    assert versions() == {"anna": 3, "ben": 3, "carla": 0}
    anna.hear("ben", digest("ben", introductions=[Introduction("carla", 1, "", 4)]))
    assert versions() == {"anna": 3, "ben": 3, "carla": 4}
    anna.do(anna.core.connected(anna.now, "dora"))
    assert Introduction("carla", 1, "", 4) in anna.messages(Digest, "dora")[0].introductions
