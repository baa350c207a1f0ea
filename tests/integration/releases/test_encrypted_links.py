"""Links to the last release work, and a secret encrypts them. An older peer is told to upgrade, and loses nothing."""

import pytest

from replication.transports.protocol import TOO_OLD
from tests.helpers.switchboard import switchboard
from tests.helpers.waiting import eventually

pytestmark = pytest.mark.slow

CARD = "card 4111-1111"  # too short to be compressed
SECRET = "a long random secret"


@pytest.mark.parametrize("kind", ["no secret", "secret", "hub"])
def test_the_network_can_read_a_connection_only_without_a_secret(releases, site, kind):
    listens, dials = releases
    if kind == "hub":
        listener = site.hub().start(listens)
        listener.do("add_space")
        dialler = site.device("till", listener)
    else:
        secret = SECRET if kind == "secret" else None
        listener = site.node("office", secret=secret).start(listens)
        dialler = site.node("till", secret=secret, listen=None)
    with switchboard(listener.address) as network:
        network.recording = bytearray()
        dialler.start(dials, peers=[network.address])
        dialler.do("update", "there", "ORSet", "add", "tea", replicas=2)
        listener.do("update", "back", "ORSet", "add", CARD, replicas=2)
        assert (listener.do("get", "there", "ORSet"), dialler.do("get", "back", "ORSet")) == (["tea"], [CARD])
        dialler.stop()
    # WebSockets mask what the dialler sends, so only the listener's data can stand in the recording.
    assert (CARD.encode() in network.recording) == (kind == "no secret")


@pytest.mark.releases("0.12.0", in_ci=["0.12.0"])
@pytest.mark.parametrize("secret", [None, SECRET], ids=["no secret", "secret"])
def test_an_older_node_is_told_to_upgrade_and_then_delivers_its_writes(releases, old, new, site, secret):
    def are_told():
        # Without a secret, an old listener has no way to hear the reason. Its peer is then on the same machine.
        for each in (till,) if older is office and secret is None else (office, till):
            each.do("members")
            assert each.has_logged(TOO_OLD)

    site.expected_warnings.append(TOO_OLD)
    office = site.node("office", secret=secret).start(releases[0])
    till = site.node("till", secret=secret, listen=None, peers=[office]).start(releases[1])
    older, newer = (office, till) if releases[0] == old else (till, office)
    older.do("update", "cart", "ORSet", "add", "tea")
    eventually(are_told)
    assert newer.do("get", "cart", "ORSet") == []
    older.restart(new)
    assert newer.do("get", "cart", "ORSet", replicas=2) == ["tea"]
