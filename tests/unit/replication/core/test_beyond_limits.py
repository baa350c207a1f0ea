"""A write is confirmed although more logs wait than a relay keeps requests for."""

from replication.core.effects import Agreed
from replication.core.quorums import relays
from tests.unit.replication.core.replicas import Replica, connect, converse


def gossip(*replicas: Replica) -> None:
    for _ in range(8):
        for replica in replicas:
            replica.wait(0.3)
        converse(*replicas)


def test_gossip_confirms_a_write_whose_request_the_relay_has_no_room_for(monkeypatch):
    monkeypatch.setattr(relays, "REQUESTED_LOGS_MAX", 0)
    writer, relay, _ = replicas = [Replica(name) for name in ("writer", "relay", "far")]
    connect(writer, relay)
    connect(relay, replicas[-1])
    gossip(*replicas)

    log_id = writer.write().core.log_id
    writer.do(writer.core.wait_for(writer.now, "write", log_id, writer.held[log_id], "all"))
    converse(*replicas)
    assert Agreed("write") not in writer.announced
    gossip(*replicas)
    assert Agreed("write") in writer.announced
