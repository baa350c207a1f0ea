"""The order of effects: first store, then send, then read; and which effects fail together with a failed write."""

import pytest

from calliope.errors import LogGapError, StorageFullError
from crdts import VersionVector
from replication.core.effect_queue import EffectQueue
from replication.core.effects import Effects, Read, Receive, Refuse, Remember, Send, Stage
from replication.core.messages import Acknowledgement, Cursor, SnapshotChunk
from tests.unit.replication.core.replicas import entries

NOTHING = VersionVector()
FULL = StorageFullError("there is no room left")
GAP = LogGapError("ben~1", 5, 2)


class Core:
    """Records its calls.

    Attributes:
        told: the calls, with their arguments.
        then: the result of the next `stored`.
    """

    def __init__(self):
        self.told = []
        self.then = Effects()

    def stored(self, now, receive):
        self.told.append(("stored", receive))
        then, self.then = self.then, Effects()
        return then

    def failed(self, now, persist):
        self.told.append(("failed", persist))
        return Effects()

    def remembered(self, remember):
        pass

    def staged(self, now, stage):
        self.told.append(("staged", stage))
        return Effects()


class Queue(EffectQueue):
    def __init__(self):
        self.core, self.acted = Core(), []
        super().__init__(self.core, lambda: 0.0, self.acted.append)


def say(peer, number=0):
    return Send(peer, Acknowledgement(VersionVector({"a~1": number}) if number else NOTHING))


def receive(peer, first, last=None, snapshot=None):
    return Receive(peer, entries(f"{peer}~1", first, last or first), snapshot)


READ = Read("ben", NOTHING, 0, 1, 1)


def test_effects_that_store_nothing_are_executed_immediately_in_the_order_of_their_fields():
    queue = Queue()
    queue.add(Effects(refuse=[Refuse("ben", "why")], read=[READ], send=[say("ben"), say("carla")]))
    assert queue.acted == [say("ben"), say("carla"), READ, Refuse("ben", "why")]
    assert queue.next() is None


def test_reads_that_are_answered_at_once_and_ask_for_the_next_page_do_not_recurse():
    pages = []

    def answer(read):
        pages.append(read.after)
        if read.after < 5000:
            queue.add(Effects(read=[Read("ben", NOTHING, read.after + 1, 1, 1)]))

    queue = EffectQueue(Core(), lambda: 0.0, answer)
    queue.add(Effects(read=[READ]))
    assert pages == list(range(5001))


def test_a_message_waits_until_its_effects_are_stored_and_no_later_message_overtakes_it():
    queue = Queue()
    queue.add(Effects(persist=[Remember("x", b"1"), Remember("y", b"2")], send=[say("ben", 1)]))
    queue.add(Effects(send=[say("ben", 2)]))
    queue.add(Effects(read=[READ]))  # has nothing to do with messages
    assert queue.acted == [READ]
    for name in "xy":
        assert queue.next().name == name
        assert queue.acted == [READ]
        queue.stored()
    assert queue.next() is None
    assert queue.acted == [READ, say("ben", 1), say("ben", 2)]
    queue.add(Effects(send=[say("ben", 3)]))
    assert queue.acted[-1] == say("ben", 3)


def test_messages_for_a_connection_that_is_gone_are_dropped():
    queue = Queue()
    queue.add(Effects(persist=[Remember("x", b"1")], send=[say("ben"), say("carla")]))
    queue.add(Effects(persist=[Remember("y", b"2")], send=[say("ben")]))
    queue.next()
    queue.forget("ben")
    queue.stored()
    queue.next()
    queue.stored()
    assert queue.next() is None
    assert queue.acted == [say("carla")]
    queue.add(Effects(send=[say("ben", 1)]))
    assert queue.acted[-1] == say("ben", 1)


def test_entries_of_several_peers_are_stored_in_one_commit():
    queue = Queue()
    received = [receive("ben", 1, 2), receive("carla", 1), receive("ben", 3)]
    for one in received:
        queue.add(Effects(persist=[one]))
    queue.add(Effects(persist=[receive("dora", 1)], send=[say("dora")]))
    queue.add(Effects(persist=[receive("dora", 2)]))
    together = queue.next()
    assert [(e.log_id, e.number) for e in together.entries] == [
        *(("ben~1", 1), ("ben~1", 2), ("carla~1", 1), ("ben~1", 3), ("dora~1", 1)),
    ]
    assert list(queue) == [*received, receive("dora", 1), receive("dora", 2)]
    queue.stored()
    assert queue.core.told == [("stored", one) for one in [*received, receive("dora", 1)]]
    assert queue.next() == receive("dora", 2)  # only after the message to Dora
    assert queue.acted == [say("dora")]


def test_entries_of_a_snapshot_are_stored_alone():
    queue = Queue()
    of_snapshot = receive("ben", 7, snapshot=VersionVector({"ben~1": 6}))
    queue.add(Effects(persist=[receive("ben", 1), of_snapshot, receive("ben", 8)]))
    for expected in (receive("ben", 1), of_snapshot, receive("ben", 8)):
        assert queue.next() == expected
        queue.stored()


def test_a_full_disk_is_not_an_error_of_a_peer_and_also_fails_everything_received_meanwhile():
    queue = Queue()
    received = [receive("ben", 1), receive("carla", 1)]
    for one in received:
        queue.add(Effects(persist=[one]))
    queue.next()
    later = [receive("ben", 2), receive("carla", 2)]
    queue.add(Effects(persist=[later[0], Remember("x", b"1")], send=[say("ben")]))
    queue.add(Effects(persist=[later[1]]))
    assert queue.failed(FULL)
    assert queue.core.told == [("failed", one) for one in received + later]
    assert queue.next() == Remember("x", b"1")
    queue.stored()
    assert queue.next() is None
    assert queue.acted == [say("ben")]


def test_only_the_peer_that_caused_an_error_is_rejected():
    queue = Queue()
    good, bad, late = receive("carla", 1), receive("ben", 5), receive("dora", 1)
    for one in (good, bad, late):
        queue.add(Effects(persist=[one]))
    queue.next()
    assert not queue.failed(GAP)
    assert queue.core.told == []
    assert queue.next() == good
    queue.stored()
    assert queue.next() == bad
    assert not queue.failed(GAP)
    assert [action.peer for action in queue.acted] == ["ben"]
    assert queue.core.told == [("stored", good), ("failed", bad), ("failed", late)]
    assert queue.next() is None


def test_after_a_single_fault_entries_are_stored_together_again():
    queue = Queue()
    for one in (receive("ben", 5), receive("carla", 1)):
        queue.add(Effects(persist=[one]))
    queue.next()
    queue.failed(GAP)
    queue.next()
    queue.failed(GAP)
    for number in (1, 2):
        queue.add(Effects(persist=[receive("carla", number)]))
    assert len(queue.next().entries) == 2


@pytest.mark.parametrize(("error", "waits", "refused"), [(FULL, True, []), (GAP, False, ["ben"])])
def test_a_part_of_a_snapshot_that_is_not_stored_leaves_received_entries_alone(error, waits, refused):
    queue = Queue()
    stage = Stage("ben", 1, SnapshotChunk(Cursor(), NOTHING, (), (), None))
    queue.add(Effects(persist=[stage, receive("carla", 1)]))
    queue.next()
    assert queue.failed(error) is waits
    assert [action.peer for action in queue.acted] == refused
    assert queue.next() == receive("carla", 1)


def test_effects_that_follow_a_commit_come_after_everything_that_waits():
    queue = Queue()
    queue.core.then = Effects(persist=[Remember("last", b"")], send=[say("ben", 2)])
    queue.add(Effects(persist=[receive("ben", 1)]))
    queue.add(Effects(persist=[Remember("next", b"")], send=[say("ben", 1)]))
    names = []
    while (persist := queue.next()) is not None:
        names.append(getattr(persist, "name", "entries"))
        queue.stored()
    assert names == ["entries", "next", "last"]
    assert queue.acted == [say("ben", 1), say("ben", 2)]
