"""A node of 0.3.0 neither notices a lost disk nor says that it is leaving. Nodes of this release make up for that."""

import pytest

from tests.integration.releases.driver import CommandError

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]


def test_a_node_that_has_lost_its_disk_does_not_count_for_a_read(old, new, site, tmp_path):
    anna = site.node("anna").start(new)
    carla = site.node("carla", peers=[anna]).start(new)
    ben = site.node("ben", peers=[anna, carla]).start(old)
    ben.do("update", "cart", "ORSet", "add", "tea", replicas=3)
    carla.stop()
    anna.do("update", "cart", "ORSet", "add", "milk", replicas="majority")
    anna.stop()
    carla.start(new)
    ben.restart(old)  # after an ordinary restart, it still counts
    assert carla.do("get", "other", "ORSet", replicas="majority") == []

    ben.stop()
    for file in tmp_path.glob("ben.db*"):
        file.unlink()
    site.expected_warnings.append("replica ben has lost its disk")
    ben.start(old)
    for _ in range(2):
        carla.do("get", "cart", "ORSet", replicas=2)
        with pytest.raises(CommandError, match=r"^QuorumTimeoutError(?s:.*)ben .*lost its disk"):
            carla.do("get", "cart", "ORSet", replicas="majority", timeout=0.5)
        carla.restart(new)
    anna.start(new)
    assert carla.do("get", "cart", "ORSet", replicas="majority") == ["milk", "tea"]


def test_a_read_that_relies_on_a_node_with_a_new_log_warns(old, new, site, tmp_path):
    anna = site.node("anna").start(new)
    carla = site.node("carla", peers=[anna]).start(new)
    ben = site.node("ben", peers=[anna, carla]).start(old, mark_file=str(tmp_path / "mark"))
    ben.do("update", "cart", "ORSet", "add", "tea", replicas=3)
    anna.stop()
    ben.restart(old)  # without its mark, like a copy

    site.expected_warnings.append("relies on replica ben")
    for _ in range(2):
        carla.do("get", "cart", "ORSet", replicas="majority")

    assert sum("relies on replica ben, which writes a new log" in text for _, text in carla.logged) == 1
