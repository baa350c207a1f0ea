"""Three nodes as processes that write all the time; one is killed at random moments, again and again.

No acknowledged update is lost, no operation is applied twice, and all nodes become equal. While one node is dead, a
majority of the others still works, and no caller is told that all replicas hold a write.
"""

import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

import pytest

from tests.integration.nodes.node_processes import (
    ReplicaProcess,
    check_nothing_lost_nothing_twice,
    converged,
    replica_processes,
)

WHOLE_CLUSTER = ("berlin", "lisbon", "paris")


def check_quorums(survivors: Sequence[ReplicaProcess], element: str) -> None:
    """With one of three nodes dead, a majority answers; a request to all names the ones that answered."""
    first, second = survivors
    assert first.told("add", element, "majority", 60) is None
    assert element in second.told("get", "majority", 60)
    both = sorted([first.replica_id, second.replica_id])
    for command in (("add", f"{element}, all", "all"), ("get", "all")):
        for seconds in (0.3 * 2**attempt for attempt in range(8)):  # on a busy machine, an answer can be too late
            refused = first.told(*command, seconds)
            assert refused["required"] == 3
            assert set(refused["acknowledged_by"]) <= set(both)
            if refused["acknowledged_by"] == both:
                break
        assert f"2 of the required 3 replicas answered in time ({', '.join(both)})" in refused["error"]


def killed_repeatedly(folder: Path, kills: int, pause_seconds: float) -> None:
    chance = Random(kills)
    with replica_processes(folder, *WHOLE_CLUSTER) as replicas:
        for replica in replicas:
            assert replica.told("write", pause_seconds) is None
        for kill in range(kills):
            victim = replicas[kill % 3]
            survivors = [replica for replica in replicas if replica is not victim]
            victim.until_acknowledged(1)
            time.sleep(chance.uniform(0, 0.3))
            victim.kill()
            if kill == 0:
                check_quorums(survivors, f"kill {kill}")
            victim.start(survivors)
            assert victim.told("write", pause_seconds) is None
        victim.until_acknowledged(1)
        held = converged(replicas)
        check_nothing_lost_nothing_twice(held, replicas)
        assert {"kill 0", "kill 0, all"} <= set(held["sets"]["quorum"])
        assert [replica.end() for replica in replicas] == [0, 0, 0]
        promises = sum(replica.acknowledged.total() for replica in replicas)
    print(f"{kills} kills, {promises} promises, all kept")


def test_three_kills_lose_nothing_that_was_acknowledged_and_the_others_go_on(tmp_path: Path) -> None:
    killed_repeatedly(tmp_path, 3, pause_seconds=0.03)


@pytest.mark.soak
def test_thirty_kills_lose_nothing_that_was_acknowledged_and_the_others_go_on(tmp_path: Path) -> None:
    killed_repeatedly(tmp_path, 30, pause_seconds=0.01)
