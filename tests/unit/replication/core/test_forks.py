"""A fork is never silent, and never reported falsely: what one replica does with the checksums of its peers."""

import pytest
from msgspec.structs import replace

from calliope.stores.versioned import UNKNOWN, EntryGathering, encode_change, log_entry
from crdts import VersionVector
from replication.core.effects import Agreed, Effects, Forked
from replication.core.forks import checksums, seams
from replication.core.forks.checksums import Checksums
from replication.core.messages import Acknowledgement, ChecksumRun, Cursor, Digest, Entries, Fence, Fork, SnapshotChunk
from tests.unit.replication.core.replicas import Replica, Told, change, digest, vector

LOG = "till~1"


def branch(length, forks_at=None):
    """Return the first entries of a chained log. From `forks_at` on, they belong to another branch."""
    entries, previous = [], UNKNOWN
    for number in range(1, length + 1):
        entries.append(log_entry(LOG, number, "operations", [change(99 if number == forks_at else number)], previous))
        previous = entries[-1].checksum
    return tuple(entries)


def packed(*entries):
    return b"".join(entry.checksum.to_bytes(4, "big") for entry in entries)


def digest_of(entries, **fields):
    return replace(digest("carla", vector(till=len(entries))), checksums=packed(entries[-1]), **fields)


def chunk_of(entries):
    runs = (ChecksumRun(LOG, 1, packed(*entries)),)
    return SnapshotChunk(Cursor(), vector(till=len(entries)), (), (), None, checksums=runs)


SIGNS = {
    "a digest of the same length": lambda other: digest_of(other[:5]),
    "a digest of a shorter branch": lambda other: digest_of(other[:4]),
    "an acknowledgement": lambda other: Acknowledgement(vector(till=4), packed(other[3])),
    "an entry that is held": lambda other: Entries(other[3:4]),
    "the next entry of a longer branch": lambda other: Entries(other[5:]),
    "a snapshot of a longer branch": chunk_of,
}


@pytest.fixture
def anna():
    return Replica().meet("ben").meet("carla").hear("ben", Entries(branch(5)))


@pytest.mark.parametrize("sign", SIGNS)
def test_a_peer_with_another_branch_is_reported_told_and_cut_off(anna, sign):
    anna.hear("carla", SIGNS[sign](branch(7, forks_at=3)))
    [forked] = [each for each in anna.announced if isinstance(each, Forked)]
    assert (forked.peer, forked.log_id, anna.held) == ("carla", LOG, vector(till=5))
    assert anna.sent[-1] == ("carla", Fork(LOG, forked.number, branch(5)[forked.number - 1].checksum))
    anna.sent.clear()
    anna.write().wait(4.0)
    assert "carla" not in dict(anna.sent)
    assert ("carla", f"holds another branch of the forked log {LOG}") in anna.refused


@pytest.mark.parametrize("sign", SIGNS)
def test_a_peer_with_the_same_branch_is_not_reported(anna, sign):
    assert anna.hear("carla", SIGNS[sign](branch(7))).core.forks == {}


def test_an_entry_that_is_still_being_stored_is_compared_too():
    anna = Replica().meet("ben").meet("carla")
    anna.is_slow = True
    anna.hear("ben", Entries(branch(5))).hear("carla", Entries(branch(6, forks_at=3)[5:]))
    assert [*anna.core.forks] == ["carla"]


def test_a_forked_peer_stays_cut_off_until_it_is_removed(anna):
    anna.hear("carla", digest_of(branch(5, forks_at=3)))
    anna.do(anna.core.disconnected(anna.now, "carla"))
    anna.sent.clear()
    anna.do(anna.core.connected(anna.now, "carla"))
    assert anna.sent == []
    anna.hear("carla", digest_of(branch(5, forks_at=3)))
    assert type(anna.sent[-1][1]) is Fork
    assert len([each for each in anna.announced if isinstance(each, Forked)]) == 1
    anna.do(anna.core.remove(anna.now, "carla"))
    assert anna.core.forks == {}


def test_a_forked_peer_counts_for_no_quorum(anna):
    anna.hear("carla", digest("carla", vector(till=5))).hear("carla", Entries(branch(5, forks_at=5)))
    anna.do(anna.core.wait_for(anna.now, "wait", LOG, 5, 2))
    assert anna.core.holders(LOG, 5) == {"anna"}
    assert Agreed("wait") not in anna.announced


def test_a_peer_that_is_ahead_counts_only_after_it_has_compared_our_checksums(anna):
    anna.do(anna.core.wait_for(anna.now, "wait", LOG, 5, 2))
    anna.hear("carla", digest_of(branch(7), is_first=True))
    assert Agreed("wait") not in anna.announced
    anna.hear("carla", digest_of(branch(7)))
    assert Agreed("wait") in anna.announced


@pytest.mark.parametrize(
    ("entry", "is_taken"),
    [(branch(4, forks_at=3)[-1], True), (branch(4)[-1], False), (branch(9)[-1], False)],
    ids=["another entry", "the same entry", "an entry that is not held"],
)
def test_a_report_counts_only_if_it_is_about_this_journal(anna, entry, is_taken):
    assert bool(anna.hear("carla", Fork(LOG, entry.number, entry.checksum)).core.forks) == is_taken


def test_checksums_survive_compaction_and_a_restart(anna):
    anna.wait(2.0).log.save({}, 5)
    anna.log.forget_operations(5)
    anna.start()
    anna.do(anna.core.connected(anna.now, "carla"))
    assert anna.messages(Digest)[0].checksums == packed(branch(5)[-1])
    assert [*anna.hear("carla", digest_of(branch(3, forks_at=3))).core.forks] == ["carla"]


def test_entries_can_be_compacted_only_once_their_checksums_are_durable(anna):
    anna.is_slow = True
    assert anna.wait(2.0).core.compactable_through == 0
    anna.fail()
    anna.store()
    assert anna.wait(2.0).core.compactable_through == 0
    anna.store()
    assert anna.core.compactable_through == 5
    assert Checksums(anna.facts, 5).of(LOG, 5) == branch(5)[-1].checksum


@pytest.mark.parametrize("limit", ["WAITING_ENTRIES_MAX", "WAITING_BYTES_MAX"])
def test_checksums_wait_until_they_are_worth_a_commit(anna, limit, monkeypatch):
    anna.core.let_checksums_wait()
    assert anna.wait(60.0).core.compactable_through == 0
    monkeypatch.setattr(checksums, limit, 5)
    assert anna.wait(1.0).core.compactable_through == 5


def test_checksums_do_not_wait_again_after_a_failure(anna):
    anna.core.let_checksums_wait()
    anna.is_slow = True
    anna.do(anna.core.save_checksums())
    anna.fail()
    anna.wait(2.0).store()
    assert anna.core.compactable_through == 5


def test_a_segment_that_was_not_stored_holds_compaction_back(monkeypatch):
    monkeypatch.setattr(checksums, "SEGMENT_ENTRIES", 4)
    known, entries = Checksums({}, 0), branch(6)
    known.know(entries)
    known.save(6, first := Effects())
    known.failed(first.persist[0])
    known.stored(first.persist[1])
    assert known.stored_through == 0
    known.save(6, second := Effects())
    for remember in second.persist:
        known.stored(remember)
    assert known.stored_through == 6
    assert Checksums({each.name: each.fact for each in second.persist}, 6).of(LOG, 1) == entries[0].checksum


@pytest.mark.parametrize("restarts", [False, True])
def test_only_the_newest_checksums_and_the_last_one_of_each_log_are_kept(monkeypatch, restarts):
    monkeypatch.setattr(checksums, "SEGMENT_ENTRIES", 4)
    monkeypatch.setattr(checksums, "SEGMENTS_MAX", 3)
    ended = [log_entry("ended~1", number, "operations", [change(number)]) for number in (1, 2)]
    known, facts, busy = Checksums({}, 0), {}, branch(100)
    for position, entry in enumerate([*ended, *busy], 1):
        known.know([entry])
        if position % 3 == 0:
            known.save(position, effects := Effects())
            facts |= {remember.name: remember.fact for remember in effects.persist}
            known = Checksums(facts, position) if restarts else known
    last, newest = sorted(known.through(VersionVector({"ended~1": 2, LOG: 100})), key=lambda run: run.log_id)
    assert last == ChecksumRun("ended~1", 2, packed(ended[1]))
    assert newest.checksums == packed(*busy[newest.first - 1 :])
    assert 7 <= 101 - newest.first <= 12
    assert len(facts) == 3


def test_checksums_that_were_lost_are_unknown():
    known, entries = Checksums({}, 0), branch(4)
    known.know([entries[0], entries[3]])
    assert [known.of(LOG, number) for number in range(6)] == [0, entries[0].checksum, 0, 0, entries[3].checksum, 0]


def seam(number, previous):
    gathering = EntryGathering(LOG, number - 1, previous)
    gathering.is_seam = True
    gathering.add("operations", [encode_change(change())])
    return gathering.entries()[0]


def test_a_seam_outlasts_the_ring_a_restart_and_a_snapshot():
    entries = list(branch(40))
    entries[2] = seam(3, UNKNOWN)
    known = Checksums({}, 0, (2, 2))
    known.know(entries)
    known.save(40, effects := Effects())
    restarted = Checksums({each.name: each.fact for each in effects.persist}, 40, (2, 2))
    newcomer = Checksums({}, 0, (2, 2))
    newcomer.learn(restarted.through(vector(till=40)))
    assert [newcomer.of(LOG, number) for number in range(1, 5)] == [0, entries[1].checksum, entries[2].checksum, 0]


def test_a_seam_that_was_not_stored_holds_compaction_back():
    known = Checksums({}, 0)
    known.know([seam(1, UNKNOWN)])
    known.save(1, first := Effects())
    known.failed(first.persist[0])
    known.stored(first.persist[1])
    assert known.stored_through == 0
    known.save(1, second := Effects())
    assert second.persist == first.persist


def test_only_the_newest_seams_are_kept(monkeypatch):
    monkeypatch.setattr(seams, "PAGE_SEAMS", 2)
    monkeypatch.setattr(seams, "PAGES_MAX", 3)
    known, facts = seams.Seams({}), {}
    for first in range(20):
        known.learn(ChecksumRun(LOG, first, b"checksum"))
        facts |= {each.name: each.fact for each in known.take_unsaved()}
    assert [run.first for run in known] == [run.first for run in seams.Seams(facts)] == [*range(14, 20)]


def test_a_peer_that_has_compacted_our_next_entry_gets_nothing_and_does_not_count_until_its_snapshot_begins(anna):
    anna.write().do(anna.core.connected(anna.now, "dora"))
    anna.hear("dora", digest("dora", vector(till=9), floor=vector(till=9)))
    assert (anna.messages(Entries, "dora"), "dora" in anna.core.holders(LOG, 5)) == ([], False)
    anna.hear("dora", replace(chunk_of(branch(9)), following=Cursor(None)))
    assert (len(anna.messages(Entries, "dora")), "dora" in anna.core.holders(LOG, 5)) == (1, True)


def reported_and_back(anna):
    anna.hear("carla", digest_of(branch(5, forks_at=3)))
    anna.do(anna.core.disconnected(anna.now, "carla"))
    anna.do(anna.core.connected(anna.now, "carla"))
    return anna


@pytest.mark.parametrize(
    "said", [digest("carla"), digest_of(branch(2)), digest_of(branch(5))], ids=["empty", "old", "same"]
)
def test_a_report_ends_when_the_peer_returns_without_the_other_branch(anna, said):
    reported_and_back(anna).hear("carla", said)
    assert (anna.core.forks, anna.core.is_linked("carla")) == ({}, True)


def test_a_report_about_a_peer_that_is_ahead_ends_only_when_its_entries_fit(anna):
    assert [*reported_and_back(anna).hear("carla", digest_of(branch(7))).core.forks] == ["carla"]
    assert anna.hear("carla", Entries(branch(7)[5:])).core.forks == {}


def test_a_digest_that_was_on_its_way_ends_no_report(anna):
    assert [*anna.hear("carla", digest_of(branch(5, forks_at=3)), digest("carla")).core.forks] == ["carla"]


@pytest.mark.parametrize(("heard_seconds", "reported"), [(2, ["carla"]), (20, [])])
def test_a_report_ends_when_our_side_keeps_hearing_the_peer(anna, heard_seconds, reported):
    anna.hear("carla", digest_of(branch(5, forks_at=3))).wait(30.0)
    for _ in range(heard_seconds):
        anna.hear_of("ben", Told("carla")).wait(1.0)
    assert [*anna.wait(30.0).core.forks] == reported


def test_a_replica_with_a_report_learns_of_its_removal(anna):
    reported_and_back(anna).hear("carla", digest("carla", vector(till=5), fences=[Fence("anna", vector())]))
    assert (anna.core.is_removed, anna.core.forks) == (True, {})


def test_the_branch_of_a_guest_is_no_report(anna):
    anna.do(anna.core.connected(anna.now, "carla-reads", is_guest=True))
    anna.hear("carla-reads", Entries(branch(5, forks_at=3)[2:]))
    assert (anna.core.is_linked("carla-reads"), anna.core.forks) == (False, {})


@pytest.mark.parametrize(("writes", "reported"), [(LOG, ["till"]), ("till~2", [])], ids=["rolled back", "restored"])
def test_a_writer_without_seams_is_reported_if_it_continues_a_log_that_nothing_can_compare(writes, reported):
    anna = Replica(checksum_ring=(2, 2)).meet("ben").hear("ben", Entries(branch(40))).compact(40)
    said = digest("till", vector(till=3))
    for log_id in (writes, "till~3"):
        anna.do(anna.core.connected(anna.now, "till"))
        anna.hear("till", replace(said, own=replace(said.own, log_id=log_id)))
        assert [*anna.core.forks] == reported
