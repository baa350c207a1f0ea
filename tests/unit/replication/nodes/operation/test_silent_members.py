"""Members that are silent for long: the report, and the automatic removal."""

from math import nan

import anyio
import pytest

from calliope import Journal
from crdts import GCounter, VersionVector
from replication import Member, Node, Settings
from replication.operation.silent_members import SilentMembers
from replication.transports.memory import MemoryNetwork

REMOVING = Settings(remove_silent_after_seconds=60)


def members(**ages):
    """Return the reports on this replica and on members that have been silent for some seconds."""
    return [
        Member(name, "dead" if age else "alive", "", VersionVector(), age, 7) for name, age in {"me": 0, **ages}.items()
    ]


def test_a_silent_member_is_reported_again_when_its_silence_has_doubled(caplog):
    watch = SilentMembers(Settings())
    for now in range(0, 1300, 2):
        assert watch.check(members(a=0, b=now), 3, now) == []
    assert [message.partition(" cannot")[0] for message in caplog.messages] == [
        f"member b has been silent for {seconds} seconds: 7 log entries" for seconds in (300, 600, 1200)
    ]


def test_a_majority_removes_a_member_after_the_stated_time():
    watch = SilentMembers(REMOVING)
    assert next(now for now in range(2, 100, 2) if watch.check(members(a=0, b=now), 3, now) == ["b"]) == 62


@pytest.mark.parametrize(("heard", "member_count"), [({}, 2), ({}, 3), ({"a": 0}, 4)])
def test_a_node_without_a_majority_removes_no_member(heard, member_count):
    watch = SilentMembers(REMOVING)
    assert not any(watch.check(members(**heard, b=now), member_count, now) for now in range(0, 200, 2))


def test_the_time_of_its_own_isolation_does_not_count():
    watch = SilentMembers(REMOVING)
    for now in range(2, 200, 2):
        watch.check(members(a=now, b=now), 3, now)
    assert next(now for now in range(200, 300, 2) if watch.check(members(a=0, b=now), 3, now)) == 260


def test_a_jump_of_the_clock_removes_no_member():
    watch = SilentMembers(REMOVING)
    assert not any(watch.check(members(a=0, b=now), 3, now) for now in (4, 6, 10**6, 10**6 + 2, 10**9))


def test_a_short_visit_between_two_checks_starts_the_count_again():
    watch = SilentMembers(REMOVING)
    assert not any(watch.check(members(a=0, b=4 + now % 50), 3, now) for now in range(0, 300, 2))


@pytest.mark.parametrize("seconds", [0, -1, nan, "60", True])
def test_an_invalid_time_is_refused(seconds):
    with pytest.raises((TypeError, ValueError), match="remove_silent_after_seconds must be"):
        Settings(remove_silent_after_seconds=seconds)


@pytest.mark.slow
@pytest.mark.anyio
async def test_two_nodes_remove_a_third_that_is_cut_off_and_it_removes_neither():
    settings = Settings(0.05, 3, suspect_after_seconds=0.5, dead_after_seconds=0.6, remove_silent_after_seconds=1)

    def node_of(name, *peers):
        transport = network.transport(name, address=name)
        return Node(Journal.open("memory://"), transport, replica_id=name, peers=peers, settings=settings)

    async with MemoryNetwork() as network, node_of("a") as a, node_of("b", "a"), node_of("c", "a") as c:
        await c.replicator.update("n", GCounter, GCounter.increment, replicas=3, timeout=30)
        network.cut("a", "c")
        network.cut("b", "c")
        with anyio.fail_after(30):
            while (await a.members())[-1].state != "removed":  # noqa: ASYNC110
                await anyio.sleep(0.05)
        assert [member.replica_id for member in await a.members() if member.state == "removed"] == ["c"]
        assert "removed" not in [member.state for member in await c.members()]
