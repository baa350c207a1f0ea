"""A read at a majority sees each earlier write at a majority while members change."""

import pytest

from replication.core.effects import Agreed, Effects
from replication.core.members.members import Members
from replication.core.replica import ReplicaCore
from replication.testing import NetworkFaults, Simulation, SimulationError
from tests.helpers.scale import scaled
from tests.simulation.deployments import SHAPES, Deployment


def deploy(shape: str, seed_count: int, **options) -> None:
    for seed in range(seed_count):
        Deployment(seed, shape, **options).run()


@pytest.mark.soak
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("has_absent", [False, True])
def test_no_read_is_stale_in_a_random_deployment(shape, has_absent):
    deploy(shape, scaled(200), has_absent=has_absent)


@pytest.mark.soak
@pytest.mark.release_check
def test_random_deployments_find_stale_reads_if_newcomers_suspect_every_member(monkeypatch):
    monkeypatch.setattr(Members, "unheard", lambda members, _: list(members))
    with pytest.raises(SimulationError, match="missed the writes"):
        deploy("tree", 200, has_absent=True)


@pytest.mark.soak
@pytest.mark.release_check
@pytest.mark.parametrize("shape", SHAPES)
def test_random_deployments_find_stale_reads_without_the_roll_call(shape, monkeypatch):
    monkeypatch.setattr(ReplicaCore, "is_roll_call_open", False)
    with pytest.raises(SimulationError, match="missed the writes"):
        deploy(shape, 200)


def chain(*, newcomers_at: str, slow_link: tuple[str, str]) -> Simulation:
    """Return the chain a, b, c, in which one link needs two seconds for an event that a has just written."""
    edges = [("a", "b"), ("b", "c"), (newcomers_at, "d"), (newcomers_at, "e")]
    simulation = Simulation(1, edges, faults=NetworkFaults((0.001, 0.002)), expected=3, trusts_stability=False)
    simulation.checks.trusts_majorities = True
    for name in "abc":
        simulation.join(name)
    simulation.run_for(10)
    simulation.network.rates[slow_link] = 2000
    simulation.write_events("a", 4000)
    simulation.run_for(0.1)
    return simulation


def finish_calls(simulation: Simulation) -> None:
    while simulation.checks.waiting:
        assert simulation.time.now < 20
        simulation.run_for(0.01)


def confirm(simulation: Simulation) -> None:
    simulation.wait_for("a", simulation.replicas["a"].disk.log_id, 1, "majority")
    finish_calls(simulation)


def join_two(simulation: Simulation) -> None:
    simulation.join("d")
    simulation.join("e")
    simulation.run_for(0.1)


def only_the_writer_knows_the_newcomers() -> Simulation:
    simulation = chain(newcomers_at="a", slow_link=("a", "b"))
    join_two(simulation)
    confirm(simulation)  # by a, d and e, but b and c still count as a majority for each other
    return simulation


def only_the_reader_knows_the_newcomers() -> Simulation:
    simulation = chain(newcomers_at="c", slow_link=("b", "c"))
    confirm(simulation)  # by a and b, but c, d and e become a majority
    join_two(simulation)
    return simulation


def read(simulation: Simulation) -> None:
    simulation.ask("c", "majority")
    finish_calls(simulation)


@pytest.mark.parametrize(
    ("story", "is_for_reads"),
    [(only_the_writer_knows_the_newcomers, False), (only_the_reader_knows_the_newcomers, True)],
)
def test_a_read_is_fresh_only_with_the_roll_call(story, is_for_reads, monkeypatch):
    read(story())
    call_roll = ReplicaCore.call_roll

    def skip_one_half(core, now, token, *, is_read):
        if is_read != is_for_reads:
            return call_roll(core, now, token, is_read=is_read)
        effects = Effects()
        effects.announce.append(Agreed(token))
        return effects

    monkeypatch.setattr(ReplicaCore, "call_roll", skip_one_half)
    with pytest.raises(SimulationError, match="missed the writes"):
        read(story())
