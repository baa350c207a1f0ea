"""Nodes and hubs of earlier releases end with the same versions as new ones, in a stream with many writers."""

from pathlib import Path

import pytest

from calliope.stores.replica.stream_versions import LONG
from tests.helpers.waiting import eventually
from tests.integration.releases.driver import Replica

pytestmark = pytest.mark.soak

PODS = [f"pod-{number * 37 % 1000:03}" for number in range(LONG + 6)]  # not in the order of their names


def agree(count: int, *replicas: Replica) -> None:
    """Wait until all have the events of so many pods, with the same versions."""

    def check() -> None:
        first, *others = [replica.do("sales") for replica in replicas]
        assert len(first) == 2 * count
        assert all(each == first for each in others)
        assert max(map(len, first.values())) > LONG

    eventually(check)


def take_turns(*replicas: Replica) -> int:
    """Let the first replica age the stream, and then each of them write. Return the number of pods."""
    replicas[0].do("sell", *PODS)
    count = len(PODS)
    for replica in (*replicas[::-1], *replicas):
        agree(count, *replicas)
        replica.do("sell", f"late-{count}")
        count += 1
    agree(count, *replicas)
    return count


def test_a_node_of_either_release_carries_long_versions_between_others(releases, new: Path, site):
    outer, inner = releases
    berlin = site.node("berlin").start(outer)
    lisbon = site.node("lisbon", peers=[berlin]).start(inner)
    oslo = site.node("oslo", peers=[lisbon], listen=None).start(outer)
    count = take_turns(berlin, lisbon, oslo)

    lisbon.restart(new)  # from now on it reads its rows, which are whole if an earlier release has written them
    lisbon.do("sell", "upgraded")
    agree(count + 1, berlin, lisbon, oslo)
    berlin.stop()
    oslo.stop()
    agree(count + 1, lisbon, site.node("rome", peers=[lisbon]).start(outer))


def test_a_hub_of_either_release_carries_long_versions(releases, old: Path, new: Path, site):
    hub = site.hub().start(releases[0])
    hub.do("add_space")
    take_turns(site.device("till", hub).start(new), site.device("van", hub).start(old), hub)
