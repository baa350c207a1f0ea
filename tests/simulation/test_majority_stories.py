"""No call at a majority is stale while a partition ends in which nodes have joined."""

import pytest

from replication.core.members.witnesses import Witnesses
from tests.helpers.scale import FULL
from tests.simulation.majority_calls import STALE
from tests.simulation.majority_stories import KINDS, MajorityStory, told
from tests.simulation.releases import last_release

SEEDS = 500 if FULL else 15


@pytest.fixture(scope="module")
def last(tmp_path_factory):
    with last_release(tmp_path_factory.mktemp("last")) as release:
        yield release


def check(seeds: range, last) -> None:
    for seed in seeds:
        story = told(MajorityStory, seed, last)
        assert not story.calls.broken, (seed, story.plot)
        assert story.calls.counts["returned"]


@pytest.mark.slow
def test_no_call_is_stale_in_a_story_of_each_kind(last):
    check(range(len(KINDS)), last)


@pytest.mark.soak
@pytest.mark.release_check
def test_no_call_is_stale_in_many_more_stories(last):
    check(range(len(KINDS), SEEDS), last)


@pytest.mark.slow
def test_the_stories_find_a_report_that_counts_without_its_entries(monkeypatch):
    report = Witnesses.report
    monkeypatch.setattr(Witnesses, "report", lambda self, member, held, _ours: report(self, member, held, held))
    plain = [seed for seed in range(10, 90) if KINDS[seed % len(KINDS)] == "plain"]
    assert any(each.startswith(STALE) for seed in plain for each in told(MajorityStory, seed).calls.broken)
