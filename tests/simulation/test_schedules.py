"""Random schedules: no seed breaks a promise, and when the network heals, all replicas become equal."""

import doctest
import os
import secrets
import subprocess
import sys
import time

import pytest

import replication.testing
from replication.core.links.neighbours import Neighbours
from replication.testing import (
    Schedule,
    SimulationError,
    draw,
    draw_clones,
    draw_forks,
    draw_large_states,
    draw_newcomers,
    draw_old_images,
    draw_regions,
    draw_restarts,
    draw_slow_links,
    draw_tidying,
)
from tests.helpers.scale import FULL, scaled

QUICK_SEEDS = 96
SOAK_PARTS = 20 if FULL else 4

SOAK_SEEDS = {draw: 2600, draw_newcomers: 600, draw_restarts: 400, draw_tidying: 600, draw_clones: 600, draw_forks: 600}
SOAK_SEEDS |= {draw_old_images: 600, draw_slow_links: 400, draw_regions: 400}
"""How many seeds of each plan a full run tries."""

BROKEN_ONCE = [47, 70, 91, 237, 262, 367, 629, 722, 744, 770, 855]
"""The newcomer seeds, among the first thousand, that exposed early merging.

With these seeds, replicas never converged when states were merged on arrival, before the snapshot was complete.
"""


def run_all(seeds, draw_plan=draw):
    """Run schedules, report those that fail, and how much faster than real time they were."""
    began, seconds, failures, agreements = time.process_time(), 0.0, [], 0
    for seed in seeds:
        try:
            report = Schedule(seed, draw_plan=draw_plan).run()
        except SimulationError as error:
            failures.append(str(error))
        else:
            seconds += report.seconds
            agreements += report.agreements
    speed = seconds / (time.process_time() - began)
    print(f"{len(seeds)} schedules from seed {seeds[0]}: {speed:,.0f} times real time")
    assert not failures, f"{len(failures)} of {len(seeds)} seeds fail; the first:\n{failures[0]}"
    assert agreements > len(seeds)  # quorums were met, so that there was something to check
    return speed


@pytest.mark.parametrize("part", range(4))
@pytest.mark.release_check(sample=2)
def test_no_promise_is_broken_under_the_first_seeds(part):
    run_all(range(part, QUICK_SEEDS, 4))


def test_no_promise_is_broken_while_snapshots_are_interrupted_all_the_time():
    run_all(BROKEN_ONCE, draw_newcomers)


def test_no_promise_is_broken_while_states_travel_in_pieces():
    run_all(BROKEN_ONCE, draw_large_states)


def test_replicas_converge_when_an_entry_that_its_writer_has_lost_arrives_after_the_stable_version():
    run_all([3237, 3924])


def test_no_promise_is_broken_while_replicas_restart_repeatedly():
    run_all(range(12), draw_restarts)


@pytest.mark.slow
def test_no_promise_is_broken_while_single_links_stall_and_other_peers_must_send_their_entries(monkeypatch):
    fallbacks, note_late = [], Neighbours.note_late
    monkeypatch.setattr(Neighbours, "note_late", lambda *arguments: fallbacks.append(note_late(*arguments)))
    run_all(range(8), draw_regions)
    assert len(fallbacks) > 8


def test_no_promise_is_broken_while_disks_are_cloned_and_any_backup_is_restored():
    run_all(range(8), draw_clones)


@pytest.mark.slow
@pytest.mark.parametrize("draw_plan", [draw_forks, draw_old_images])
def test_copied_marks_end_in_equal_replicas_or_in_a_reported_fork_that_a_repair_ends(draw_plan):
    outcomes = set()
    for seed in range(10):
        schedule = Schedule(seed, draw_plan=draw_plan)
        outcomes.add(bool(schedule.run().repaired))
        assert schedule.simulation.differences() == schedule.simulation.reports() == ""
    assert outcomes == {True, False}


def test_replicas_get_time_to_catch_up_after_a_restore_has_ended_their_fork():
    run_all([154], draw_forks)


def test_no_promise_is_broken_while_keys_are_deleted_and_garbage_is_collected_at_every_opportunity():
    seeds = range(0, 12, 3)
    assert all(draw_tidying(seed).collects_eagerly for seed in seeds)
    run_all(seeds, draw_tidying)


@pytest.mark.soak
@pytest.mark.parametrize("part", range(SOAK_PARTS))
@pytest.mark.release_check(sample=1)
def test_no_promise_is_broken_under_many_more_seeds(part):
    for draw_plan, count in SOAK_SEEDS.items():
        run_all(range(QUICK_SEEDS + part, QUICK_SEEDS + scaled(count), SOAK_PARTS), draw_plan)
        if FULL:  # a failure names its seed; add that to the seeds that always run
            first = secrets.randbelow(10**9)
            run_all(range(first, first + 10), draw_plan)


def test_the_seeds_cover_every_kind_of_fault():
    plans = [draw(seed) for seed in range(QUICK_SEEDS)]
    assert {len(plan.names) for plan in plans} == set(range(3, 10))
    assert {plan.shape for plan in plans} == {"mesh", "ring", "line", "star"}
    assert {plan.settings.ordered for plan in plans} == {True, False}
    assert {plan.has_crdts for plan in plans} == {True, False}
    for trouble in {name for plan in plans for name in plan.weights}:
        assert any(plan.weights[trouble] > 0 for plan in plans), trouble
    assert any(plan.skew > 0.1 for plan in plans)
    assert any(plan.faults.loss > 0.2 for plan in plans)
    assert any(plan.faults.loss > 0.005 for plan in plans if plan.settings.ordered)


def replayed(seed, hash_seed):
    command = [sys.executable, "-m", "replication.testing", str(seed)]
    environment = os.environ | {"PYTHONHASHSEED": hash_seed}
    run = subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=120)
    return run.stdout


@pytest.mark.soak
def test_a_seed_shows_the_same_trace_in_every_process():
    seed = next(seed for seed in range(QUICK_SEEDS) if draw(seed).has_crdts and len(draw(seed).names) > 4)
    first, second = replayed(seed, "1"), replayed(seed, "2")
    assert first == second
    assert "sends" in first
    assert Schedule(seed, is_detailed=True).run().trace_hash in first


def test_the_example_in_the_docstring_is_true():
    assert doctest.testmod(replication.testing).failed == 0
    assert doctest.testmod(replication.testing).attempted > 10
