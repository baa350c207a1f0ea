"""Hubs and devices of earlier releases drop a deleted record with a text too, once its writers have this release."""

import pytest

from tests.helpers.waiting import eventually

pytestmark = pytest.mark.soak

JOB = "calliope:record:jobs/1"


def sync(*devices):
    for device in (*devices, *devices):
        device.do("wait_until_held", "all")


def wait_until_purged(*replicas):
    def check():
        assert [each.name for each in replicas if each.do("is_stored", JOB)] == []

    eventually(check)


def insert_again(writer, *others):
    writer.do("edit_text", JOB, "New.")
    writer.do("wait_until_held", "all")
    assert [each.do("get", JOB, "ORMap") for each in (writer, *others)] == [{"notes": "New."}] * (1 + len(others))


def test_an_old_hub_and_an_old_device_follow_the_writers(old, new, site):
    hub = site.hub().start(old)
    hub.do("add_space")
    office, van, tablet = (site.device(name, hub) for name in ("office", "van", "tablet"))
    for device, release in (office, new), (van, new), (tablet, old):
        device.start(release)
    for writer in office, van, office:
        sync(office, van, tablet)
        writer.do("edit_text", JOB, "Ring twice.")
    sync(office, van, tablet)
    assert tablet.do("is_stored", JOB)

    van.do("delete", JOB)

    wait_until_purged(office, van, tablet, hub)
    insert_again(tablet, office, van, hub)


@pytest.mark.releases("0.10.0")
@pytest.mark.parametrize("deleted", ["before", "after"])
def test_a_record_of_old_writers_goes_after_their_upgrade(old, new, site, tmp_path, deleted):
    hub = site.hub().start(old)
    hub.do("add_space")
    marks = {name: {"mark_file": str(tmp_path / f"{name}.mark")} for name in ("office", "van")}
    office, van = (site.device(name, hub).start(old, **marks[name]) for name in marks)
    for writer in office, van:
        writer.do("edit_text", JOB, "Ring twice.")
        sync(office, van)
    if deleted == "before":
        van.do("delete", JOB)
        sync(office, van)
    assert [each.do("is_stored", JOB) for each in (office, van, hub)] == [True] * 3

    for device in office, van:
        device.stop()
    hub.restart(new)
    for device in office, van:
        device.start(new, **marks[device.name])
    if deleted == "after":
        office.do("delete", JOB)

    wait_until_purged(office, van, hub)
    insert_again(van, office, hub)
