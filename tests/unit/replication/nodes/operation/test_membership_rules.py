"""What the core does with removed replicas and late entries, and the stored facts that this needs."""

import json
from pathlib import Path

import msgspec

from calliope.shared_keys.events import KeyEvent, KeysMade, KeysWanted, NewKey, ReplicaRemoved
from calliope.shared_keys.ledger import Ledger
from replication.core.members.inherited import Record, record_in
from replication.core.messages import Digest, Entries, Fence, Leave
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, digest, entry, vector

SAMPLE = json.loads((Path(__file__).parents[4] / "data" / "stored" / "removal-facts-1.json").read_text())


def test_of_a_removed_sender_only_its_own_removal_counts():
    anna = Replica().meet("ben").meet("carla")
    anna.hear("ben", digest("ben", fences=[Fence(name, vector()) for name in ("anna", "ben", "carla")]))
    assert (anna.core.is_removed, set(anna.core.fences)) == (False, {"ben"})


def test_a_removed_replica_tells_only_its_own_removal():
    anna = Replica().meet("ben").meet("carla")
    anna.do(anna.core.remove(0.0, "carla"))
    anna.hear("ben", digest("ben", fences=[Fence("anna", vector())]))
    anna.take_sent()
    for peer in ("carla", "dora"):
        anna.do(anna.core.connected(0.0, peer))
        assert [each.fences for each in anna.messages(Digest, peer)] == [(Fence("anna", vector()),)]


def test_entries_that_arrive_while_a_replica_leaves_are_handed_over_once_their_writer_is_silent():
    anna = Replica().write().meet("writer")
    anna.do(anna.core.leave())
    anna.hear("writer", Entries((entry("writer~1", 1),)))
    anna.do(anna.core.disconnected(anna.now, "writer"))
    anna.wait(5).meet("ben", vector(anna=1))
    anna.do(anna.core.leave())
    assert anna.messages(Leave) == []
    anna.hear("ben", digest("ben", anna.held)).wait(0.6)
    assert anna.messages(Leave) == [Leave(vector(anna=1, writer=1))]


def test_a_replica_does_not_ask_to_leave_with_entries_whose_keys_were_not_checked():
    anna = Replica()
    anna.do(anna.core.leave())
    anna.write().meet("ben", vector(anna=1)).wait(0.6)
    assert anna.messages(Leave) == []
    anna.do(anna.core.leave())
    assert anna.messages(Leave) == [Leave(vector(anna=1))]


def test_the_stored_facts_are_read():
    facts = {name: bytes.fromhex(SAMPLE[name]) for name in ("inherited", "witnesses")}
    assert record_in(facts) == Record({"branch"}, ["branch"], {"one"}, {"two"})
    core = Replica("a", settings=Settings(remove_silent_after_seconds=60)).core
    core.remove(0.0, "b", is_known=True)
    witnesses = core.witnesses
    witnesses.adopt(b"\xc1 not valid")
    witnesses.adopt(facts["witnesses"])  # of x: a, b (which has left) and x
    assert (witnesses.have_majority("x", {"a"}), witnesses.have_majority("x", {"d", "e"})) == (True, False)


def test_a_replica_whose_removal_was_withdrawn_gets_the_keys_that_it_has_missed():
    ledger, key = Ledger(), NewKey(b"k" * 16, b"p" * 16, ())
    for event in (ReplicaRemoved("one"), KeysWanted("one", b"r" * 16, b"public"), KeysMade("branch", (key,))):
        ledger.apply(event)
    assert ledger.receivers == []
    ledger.apply(msgspec.convert(SAMPLE["withdrawal"], KeyEvent))
    assert [ledger.owed_to(receiver) for receiver in ledger.receivers] == [{key.id}]
