"""Replicas of 0.3.0 get no compressed message, while those of this release beside them do."""

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]

NOTE = "milk, tea and bread. " * 10_000


def test_a_hub_compresses_only_for_devices_of_this_release(releases, new, site):
    one, other = releases
    hub = site.hub().start(one)
    hub.do("add_space")
    devices = {one: site.device("till", hub).start(one), other: site.device("van", hub).start(other)}
    for writer in hub, *devices.values():
        writer.do("update", writer.name, "LWWRegister", "assign", NOTE)
    for reader in hub, *devices.values():
        for key in "hub", "till", "van":
            assert reader.do("get", key, "LWWRegister", replicas=3) == NOTE
    for release, device in devices.items():
        assert (device.do("sent_bytes") < len(NOTE)) == (release == one == new)
    assert hub.do("sent_bytes") > 2 * len(NOTE)
