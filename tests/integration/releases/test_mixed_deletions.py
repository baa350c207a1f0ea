"""A node of the last release passes deletions on and keeps the events. It obeys them after its upgrade."""

from random import Random

import pytest

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import CommandError

pytestmark = pytest.mark.slow

DELETING = {"settings": {"allow_deletions": True}}
STREAMS = ("a", "b")


@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.release_check) for seed in (1, 2, 3)]])
def test_a_random_story_through_an_old_node_ends_as_a_plain_model_says(old, new, site, seed):
    random, written, deleted = Random(seed), set(), set()
    lisbon = site.node("lisbon").start(old)
    berlin, paris = (site.node(name, peers=[lisbon]).start(new, **DELETING) for name in ("berlin", "paris"))

    def write(*replicas) -> None:
        for _ in range(6):
            random.choice(replicas).do("note", random.choice(STREAMS), text := f"text {len(written)}")
            written.add(text)

    def check(replica, expected: set[str]) -> None:
        def has_them() -> None:
            assert {text for stream_id in STREAMS for text in replica.do("notes", stream_id)} == expected

        eventually(has_them)

    write(lisbon, berlin, paris)
    for replica in lisbon, berlin, paris:
        check(replica, written)
    with pytest.raises(CommandError, match=r"(?s)StreamKindError.*lisbon"):
        berlin.do("delete_notes", "a")
    for deleter, other in random.sample([(berlin, paris), (paris, berlin)], 2):
        other.stop()  # so that only the old node can bring it the deletion
        deleter.restart(new, offline=True, listen=None, peers=[], **DELETING)
        write(lisbon, deleter)
        deleted.update(deleter.do("notes", stream_id := random.choice(STREAMS)))
        deleter.do("delete_notes", stream_id)
        write(lisbon, deleter)
        deleter.restart(new, **DELETING)
        check(lisbon, written)
        check(deleter, written - deleted)
        lisbon.do("wait_until_holding", deleter.do("held"))
        deleter.stop()
        check(other.start(new, **DELETING), written - deleted)
        deleter.start(new, **DELETING)
    lisbon.restart(new, **DELETING)
    assert deleted
    check(lisbon, written - deleted)
