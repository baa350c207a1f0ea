"""A newcomer notices when the source of its snapshot goes on with another branch of its log."""

import pytest

from replication.testing import Change, Simulation, simulated_replica


def run_until(simulation, is_reached):
    for _ in range(100_000):
        if is_reached():
            return
        simulation.run_for(0.0005)
    pytest.fail("the snapshot does not arrive")


@pytest.mark.parametrize("staged_parts", [2, 3], ids=["among the states", "after the states"])
def test_states_beyond_the_cut_are_not_completed_with_entries_of_another_branch(staged_parts, monkeypatch):
    monkeypatch.setattr(simulated_replica, "MARKS_LOST", 0.0)
    simulation = Simulation(1, [("anna", "zoe")], marks_sent=True, trusts_stability=False)
    anna = simulation.join("anna")
    for key in "abcdefg":  # three chunks
        simulation.write("anna", Change(key, "increment", 1))
    simulation.run_for(1)
    anna.compact(anna.disk.vector)
    image = anna.image()
    zoe = simulation.join("zoe")
    run_until(simulation, lambda: zoe.disk.parts)
    simulation.write("anna", Change("d", "increment", 1))
    run_until(simulation, lambda: len(zoe.disk.parts) == staged_parts)

    simulation.crash("anna")
    simulation.checks.copied_mark(image.mark)
    simulation.move("anna", image)
    simulation.start("anna")
    simulation.write("anna", Change("g", "increment", 1))
    simulation.run_for(60)
    assert simulation.checks.forked_logs
    assert not simulation.silent_differences()
