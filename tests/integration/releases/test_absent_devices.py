"""A device that is switched off harms no other, also if it or its hub runs an earlier release."""

import pytest

from tests.helpers.waiting import eventually

pytestmark = pytest.mark.soak


def test_an_old_device_returns_to_a_hub_that_has_compacted_without_it(old, new, site, ledger):
    hub = site.hub().start(new)
    hub.do("add_space")
    till, van = site.device("till", hub).start(new), site.device("van", hub).start(old)
    ledger.write(till, van)
    ledger.add(van, "cart", "milk")
    ledger.settle(hub, till, van)

    van.go_offline(old)
    ledger.delete(till, "cart")
    ledger.write(till, van, hub)
    ledger.add(van, "cart", "tea")
    ledger.contest("window", till, van)
    ledger.fill_log(till)
    till.do("wait_until_held", 2)
    hub.compact()
    van.restart(old)
    ledger.settle(hub, till, van)
    assert van.do("compact"), "only a snapshot can have left a gap in this short log"


@pytest.mark.releases("0.3.0", "0.9.0")
def test_a_hub_with_too_many_devices_and_logs_forgets_a_deleted_key_after_its_upgrade(old, new, site, ledger):
    def shift(device, release):
        """The hub restarts between two devices, so it never hears all of them in one run."""
        hub.restart(release)
        hub.do("lower_limits")
        device.start(release)
        ledger.add(device, "visits", f"{device.name} {len(ledger.keys.get('visits', ()))}", replicas=2)
        ledger.settle(hub, device)
        device.stop()

    def is_forgotten():
        for device in devices:
            shift(device, new)
        assert not hub.do("is_stored", "cart")

    hub = site.hub().start(old)
    hub.do("add_space")
    ledger.write(hub)
    devices = [site.device(name, hub) for name in ("till", "van", "spare")]
    for device in devices:
        shift(device, old)
    hub.restart(new)
    ledger.add(hub, "cart", "milk")
    ledger.delete(hub, "cart")
    assert hub.do("is_stored", "cart")
    eventually(is_forgotten, seconds=600)  # each attempt starts six processes
    ledger.settle(hub, *(device.start(new) for device in devices))


def test_an_old_hub_confirms_that_a_key_has_expired(old, new, site):
    hub = site.hub().start(old)
    hub.do("add_space")
    for name in ("van", "spare", "till"):
        (device := site.device(name, hub)).start(new).do("update", "cart", "ORSet", "add", name, replicas=2)
        device.stop()
    device.start(new).do("expire", "cart", 0.01)

    def has_expired():
        assert device.do("get", "cart", "ORSet") == []

    eventually(has_expired)
    device.do("update", "cart", "ORSet", "add", "tea")
    assert device.do("get", "cart", "ORSet") == ["tea"]


def test_an_old_device_learns_from_a_new_hub_that_an_absent_one_is_upgraded(old, new, site):
    """Otherwise its deletion would cancel the time of a value that outlives the deletion."""
    hub = site.hub().start(new)
    hub.do("add_space")
    van = site.device("van", hub).start(new)
    van.do("update", "cart", "ORSet", "add", "milk")
    van.do("expire", "cart", 3600)
    van.do("wait_until_held", 2)
    van.go_offline(new)
    van.do("update", "cart", "ORSet", "add", "tea")
    van.do("expire", "cart", 3600)
    till = site.device("till", hub).start(old)
    for item in ("one", "two", "three"):  # each round trip carries the greetings that have become due
        till.do("update", "notes", "ORSet", "add", item, replicas=2)
    assert till.do("get", "cart", "ORSet", replicas=2) == ["milk"]
    till.do("delete", "cart")
    till.do("wait_until_held", 2)
    van.restart(new)
    assert van.do("get", "cart", "ORSet", replicas=2) == ["tea"]
    assert van.do("expires", "cart")
