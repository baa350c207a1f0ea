"""A secret encrypts a connection if both ends can, and replicas of both releases replicate in either case."""

import pytest

from tests.helpers.switchboard import switchboard

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.12.0")]

CARD = "card 4111-1111"  # too short to be compressed


@pytest.mark.parametrize("kind", ["node", "hub"])
@pytest.mark.parametrize("upgraded", ["listener", "dialler", "both"])
def test_the_network_can_read_a_connection_until_both_ends_are_upgraded(old, new, site, kind, upgraded):
    listens, dials = (new if upgraded in (end, "both") else old for end in ("listener", "dialler"))
    if kind == "hub":
        listener = site.hub().start(listens)
        listener.do("add_space")
        dialler = site.device("till", listener)
    else:
        listener = site.node("office", secret="a long random secret").start(listens)
        dialler = site.node("till", secret="a long random secret", listen=None)
    with switchboard(listener.address) as network:
        network.recording = bytearray()
        dialler.start(dials, peers=[network.address])
        dialler.do("update", "there", "ORSet", "add", "tea", replicas=2)
        listener.do("update", "back", "ORSet", "add", CARD, replicas=2)
        assert (listener.do("get", "there", "ORSet"), dialler.do("get", "back", "ORSet")) == (["tea"], [CARD])
        dialler.stop()
    # WebSockets mask what the dialler sends, so only the listener's data can stand in the recording.
    assert (CARD.encode() in network.recording) == (upgraded != "both")
