"""Nodes of two releases form one cluster. They end equal, with exactly what they have acknowledged."""

import pytest

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import CommandError, Replica, checked_out

pytestmark = pytest.mark.soak

HOUR = 3600


def see(states: dict[str, str], *replicas: Replica) -> None:
    """Wait until each replica sees the members in these states."""

    def check():
        for replica in replicas:
            members = replica.do("members")
            assert {name: members.get(name) for name in states} == states, f"{replica.name} sees {members}"

    eventually(check)


def test_three_nodes_share_quorums_deletions_erasures_and_offline_writes(releases, site, ledger):
    one, other = releases
    site.server_of = None  # a fork has its modules already, so only a real start shows a fault of a lazy import
    berlin = site.node("berlin").start(one)
    lisbon = site.node("lisbon", peers=[berlin]).start(other)
    oslo = site.node("oslo", peers=[lisbon]).start(one)  # Lisbon is in the middle
    everyone = berlin, lisbon, oslo
    see(dict.fromkeys(["berlin", "lisbon", "oslo"], "alive"), *everyone)
    people = [ledger.write(replica) for replica in everyone]
    for writer, reader in ((berlin, oslo), (lisbon, berlin), (oslo, lisbon)):
        ledger.add(writer, "majority", writer.name, replicas="majority")
        assert reader.do("get", "majority", "ORSet", replicas="majority") == ledger.keys["majority"]
        ledger.add(writer, "all", writer.name, replicas="all")
        assert reader.do("get", "all", "ORSet") == ledger.keys["all"]
    ledger.settle(*everyone)

    for replica, person, key in ((berlin, people[1], "all"), (lisbon, people[2], "majority")):
        ledger.delete(replica, key)
        ledger.forget(replica, person)
        replica.do("wait_until_forgotten", person)
    ledger.add(berlin, "cart", "milk", replicas="all")
    ledger.settle(*everyone)

    oslo.go_offline(one)
    with pytest.raises(CommandError, match=r"^QuorumTimeoutError"):
        lisbon.do("get", "cart", "ORSet", replicas="all", timeout=0.2)
    ledger.delete(lisbon, "cart")
    ledger.add(oslo, "cart", "tea")  # the deletion has not seen it
    ledger.add(lisbon, "all", "again", replicas="majority")
    ledger.forget(oslo, people[0])
    ledger.write(oslo, berlin, lisbon, oslo)
    ledger.contest("window", lisbon, oslo)
    oslo.restart(one)
    assert oslo.do("get", "all", "ORSet", replicas="majority") == ["again"]
    ledger.settle(*everyone)
    lisbon.do("wait_until_forgotten", people[0])


def test_deletions_beside_renewals_end_equal_and_keep_the_time(old, new, site):
    berlin = site.node("berlin").start(new)
    lisbon = site.node("lisbon", peers=[berlin]).start(new)
    oslo = site.node("oslo", peers=[berlin, lisbon]).start(old)
    everyone = berlin, lisbon, oslo

    def contest(prefix: str, deleter: Replica) -> None:
        """Berlin renews two keys offline. Then both are deleted, and Oslo gives one of them a permanent value."""
        session, licence = f"{prefix}/session", f"{prefix}/licence"
        for key in (session, licence):
            oslo.do("update", key, "ORSet", "add", "old", expires_after=HOUR, replicas=3)
        berlin.go_offline(new)
        berlin.do("update", session, "ORSet", "add", "new", expires_after=HOUR)
        berlin.do("expire", licence, HOUR)
        for key in (session, licence):
            deleter.do("delete", key)
        deleter.do("wait_until_held", 2)
        oslo.do("update", licence, "ORSet", "add", "permanent")
        berlin.restart(new)
        for each in everyone:
            each.do("wait_until_held", 3)

    contest("by new", lisbon)
    contest("by old", oslo)
    values = {"session": ["new"], "licence": ["permanent"]}
    kept = {f"{prefix}/{key}": value for prefix in ("by new", "by old") for key, value in values.items()}
    assert [each.do("keys") for each in everyone] == [kept] * 3

    site.ahead_seconds = 2 * HOUR
    del kept["by new/session"], kept["by old/session"]
    for each in everyone:
        each.stop()
    assert [each.start(code).do("keys") for each, code in zip(everyone, (new, new, old), strict=True)] == [kept] * 3


def test_a_time_of_expiry_that_the_other_release_has_renewed_or_cancelled_erases_nothing(releases, site, ledger):
    one, other = releases
    berlin = site.node("berlin").start(one)
    lisbon = site.node("lisbon", peers=[berlin]).start(other)
    ledger.write(berlin)
    for key in ("expires", "shortened", "renewed", "cancelled"):
        ledger.add(berlin, key, "old")
        berlin.do("expire", key, HOUR)
    lisbon.do("get", "expires", "ORSet", replicas=2)
    for key, seconds in (("shortened", 0.1), ("renewed", 24 * HOUR), ("cancelled", None)):
        lisbon.do("expire", key, seconds)
    lisbon.do("wait_until_held", 2)
    del ledger.keys["shortened"]
    ledger.settle(berlin, lisbon)

    berlin.stop()
    lisbon.stop()
    site.ahead_seconds = 2 * HOUR
    berlin.start(one)
    lisbon.start(other)
    del ledger.keys["expires"]
    ledger.settle(berlin, lisbon)
    see({"berlin": "alive", "lisbon": "alive"}, berlin, lisbon)
    for replica, key in ((lisbon, "expires"), (berlin, "shortened")):
        eventually(lambda replica=replica, key=key: ledger.add(replica, key, "new", replicas=2))
    ledger.settle(berlin, lisbon)


def test_an_old_member_honours_a_time_that_was_written_with_its_value(old, new, site):
    berlin = site.node("berlin").start(old)
    lisbon = site.node("lisbon", peers=[berlin]).start(new)
    see({"berlin": "alive", "lisbon": "alive"}, berlin, lisbon)
    for key in ("expires", "large", "once", "renewed", "deleted"):
        element, request_id = "x" * 20_000 if key == "large" else "old", "r" if key == "once" else None
        lisbon.do("update", key, "ORSet", "add", element, expires_after=HOUR, request_id=request_id, replicas=2)
    lisbon.do("update", "renewed", "ORSet", "__len__", expires_after=24 * HOUR)
    lisbon.do("delete", "deleted")
    lisbon.do("update", "deleted", "ORSet", "add", "new", replicas=2)
    assert sorted(berlin.do("keys")) == ["deleted", "expires", "large", "once", "renewed"]

    lisbon.stop()
    berlin.stop()
    site.ahead_seconds = 2 * HOUR
    berlin.start(old)
    kept = {"deleted": ["new"], "renewed": ["old"]}
    assert berlin.do("keys") == kept  # without the member that has set the times
    lisbon.start(new)
    see({"berlin": "alive", "lisbon": "alive"}, berlin, lisbon)
    for replica, key in ((berlin, "expires"), (lisbon, "once")):
        eventually(lambda replica=replica, key=key: replica.do("update", key, "ORSet", "add", "new", replicas=2))
    assert berlin.do("keys") == lisbon.do("keys") == kept | {"expires": ["new"], "once": ["new"]}


def test_a_newcomer_gets_a_snapshot_and_members_leave_and_are_removed(releases, site, ledger):
    one, other = releases
    berlin = site.node("berlin").start(one)
    ledger.forget(berlin, ledger.write(berlin, berlin))
    ledger.add(berlin, "deleted", "milk")
    ledger.delete(berlin, "deleted")
    ledger.fill_log(berlin)
    berlin.compact()
    lisbon = site.node("lisbon", peers=[berlin]).start(other)
    ledger.write(lisbon)
    ledger.settle(berlin, lisbon)
    assert lisbon.do("lacks_entries")
    oslo = site.node("oslo", peers=[berlin]).start(other)
    ledger.write(oslo)
    ledger.settle(berlin, lisbon, oslo)

    site.expected_warnings.append("removed")
    lisbon.kill()
    berlin.do("remove", "lisbon")
    see({"lisbon": "removed"}, berlin, oslo)
    ledger.add(oslo, "cart", "tea", replicas="all")
    lisbon.start(other)
    see({"lisbon": "removed"}, lisbon)
    with pytest.raises(CommandError, match=r"^WriteRefusedError"):
        ledger.add(lisbon, "cart", "too late")
    lisbon.stop()

    ledger.write(oslo)
    oslo.do("leave")
    oslo.stop()
    see({"oslo": "removed"}, berlin)
    ledger.add(berlin, "cart", "bread", replicas="all")
    ledger.settle(berlin)


def test_an_old_member_follows_when_a_sealed_log_is_forgotten(old, new, site, ledger):
    berlin = site.node("berlin").start(old)
    lisbon, oslo = [site.node(name, peers=[berlin]).start(new) for name in ("lisbon", "oslo")]
    for key in ("before", "after"):
        ledger.add(oslo, key, "milk", replicas=3)
    lisbon.stop()  # so Oslo cannot forget the key itself
    ledger.delete(oslo, "before")
    oslo.do("leave")
    oslo.stop()
    lisbon.start(new)
    ledger.delete(lisbon, "after")

    def check():
        assert not any([replica.do("is_stored", key) for replica in (berlin, lisbon) for key in ("before", "after")])  # noqa: C419 - both need the checkpoint

    eventually(check)
    ledger.add(berlin, "before", "tea", replicas="all")
    ledger.write(berlin, lisbon)
    ledger.settle(berlin, lisbon)


def test_a_cluster_is_upgraded_node_by_node(old, new, site, ledger):
    berlin = site.node("berlin").start(old)
    lisbon = site.node("lisbon", peers=[berlin]).start(old)
    oslo = site.node("oslo", peers=[berlin, lisbon]).start(old)
    everyone = berlin, lisbon, oslo
    ledger.write(*everyone)
    ledger.settle(*everyone)
    for upgraded, writer, end in (
        (berlin, lisbon, berlin.stop),
        (lisbon, oslo, lisbon.kill),
        (oslo, berlin, oslo.stop),
    ):
        log_id = ledger.add(upgraded, "before", upgraded.name)
        ledger.write(upgraded)
        end()
        ledger.add(writer, "meanwhile", upgraded.name, replicas="majority")
        upgraded.start(new)
        assert upgraded.do("get", "meanwhile", "ORSet", replicas="majority") == ledger.keys["meanwhile"]
        assert ledger.add(upgraded, "after", upgraded.name, replicas="all") == log_id
        ledger.write(*everyone)
        ledger.settle(*everyone)
    ledger.forget(oslo, ledger.words[0])
    oslo.do("wait_until_forgotten", ledger.words[0])
    ledger.check(*everyone)
    assert [replica.do("why_not_ready") for replica in everyone] == ["", "", ""]


def test_without_the_git_history_the_error_says_what_is_missing(tmp_path, monkeypatch):
    monkeypatch.setenv("GIT_DIR", str(tmp_path))
    with pytest.raises(RuntimeError, match=r"release 0\.3\.0 from the git history.*Run it in a clone"):
        checked_out("0.3.0", tmp_path)
