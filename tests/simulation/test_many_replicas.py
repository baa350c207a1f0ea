"""Up to a thousand replicas, each connected with about four others: a day of devices that gossip every five minutes."""

import gc
import os
import subprocess
import sys
import time
from pathlib import Path
from random import Random

import pytest

from replication.core.settings import Settings
from replication.testing import Change, NetworkFaults, Simulation
from replication.testing.network import topology
from tests.helpers.scale import FULL, scaled

ROOT = Path(__file__).parents[2]

HUGE_PAGES = {"PYTHONMALLOC": "malloc", "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
"""Puts Python's objects on huge pages where Linux and glibc offer them. With so much memory, that saves a tenth."""

MANY = scaled(1000)
WRITERS = 20
HOUR = 3600.0
SETTINGS = Settings(
    gossip_interval_seconds=300.0, fanout=1, suspect_after_seconds=4 * HOUR, dead_after_seconds=12 * HOUR
)


def a_day(count):
    """Let a few replicas write on both sides of a partition, restart some, write again, and return how long it took."""
    names = [f"replica {number:04}" for number in range(count)]
    random = Random(count)
    began = time.process_time()
    edges = topology("random", names, random)
    simulation = Simulation(count, edges, settings=SETTINGS, faults=NetworkFaults((0.001, 0.05)))
    for name in names:
        simulation.join(name)
    simulation.run_for(3 * HOUR)
    assert states(simulation, names) == {"alive"}
    part(simulation, names)
    write(simulation, random.sample(names, WRITERS))
    simulation.run_for(0.5 * HOUR)
    assert simulation.differences()
    simulation.network.heal()
    simulation.run_for(0.5 * HOUR)
    assert not simulation.differences()
    for name in random.sample(names, WRITERS):
        simulation.crash(name)
        simulation.start(name)
    simulation.run_for(4 * HOUR)
    assert {len(replica.running.stable) for replica in simulation.up} == {WRITERS}
    write(simulation, random.sample(names, WRITERS))
    simulation.run_for(24 * HOUR - simulation.time.now)
    assert not simulation.differences()
    assert not simulation.losses()
    assert states(simulation, names) == {"alive"}
    assert {replica.running.stable for replica in simulation.up} == {simulation.up[0].disk.vector}
    return simulation.time.now, time.process_time() - began


def part(simulation, names):
    """Cut the network between the two halves."""
    middle = len(names) // 2
    for one in names[:middle]:
        for other in names[middle:]:
            if simulation.network.is_connected(one, other):
                simulation.network.block(one, other)
                simulation.network.block(other, one)


def write(simulation, writers):
    for name in writers:
        simulation.write(name, Change("visits", "increment", 1))
        simulation.run_for(1.0)


def states(simulation, names):
    """Return the states that replicas assign to each other."""
    looked = [simulation.replicas[name] for name in names[:: len(names) // 10]]
    return {member.state for replica in looked for member in replica.running.members(replica.now)}


def test_thirty_replicas_agree_all_day():
    a_day(30)


@pytest.mark.soak(seconds=110 if FULL else 0)
def test_many_replicas_agree_all_day():
    """Millions of objects are in use until the end, so their own process runs faster than a worker of pytest."""
    command = [sys.executable, "-W", "error", "-m", "tests.simulation.test_many_replicas"]
    done = subprocess.run(command, cwd=ROOT, env=os.environ | HUGE_PAGES, capture_output=True, text=True, check=False)
    print(done.stdout)
    assert done.returncode == 0, done.stderr
    assert f"a day of {MANY:,} replicas" in done.stdout


if __name__ == "__main__":
    gc.disable()  # collecting would take a third of the time
    virtual, real = a_day(MANY)
    print(f"a day of {MANY:,} replicas takes {real:.1f} seconds: {virtual / real:,.0f} times as fast", flush=True)
    os._exit(0)  # freeing the objects would take seconds
