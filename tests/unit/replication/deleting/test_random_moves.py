"""A follower moves between sites at random, while streams and its old marks are deleted."""

from collections import Counter
from datetime import timedelta
from random import Random

import anyio
import pytest

from calliope.domain import Retention
from calliope.errors import EventsRemovedError
from tests.helpers.scale import scaled
from tests.unit.replication.deleting.sites import delete, deleting
from tests.unit.replication.homes.box_office import projection, receptor, sell
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock


async def run_briefly(follower) -> bool:
    """Return whether it has stopped at a deleted event."""
    try:
        async with follower.running():
            await anyio.sleep(3)
    except EventsRemovedError:
        return True
    return False


@pytest.mark.slow
@pytest.mark.parametrize("follower", [projection, receptor])
@pytest.mark.parametrize("seed", range(scaled(20)))
@with_virtual_wall_clock
async def test_each_kept_event_is_handled_once_and_a_receptor_stops_at_lost_ones(cluster, follower, seed):
    random, nodes = Random(seed), await deleting(cluster, "berlin", "paris")
    home, mails, kept, has_ever_lost = nodes[0], [], set[str](), False
    await run_briefly(follower(home.journal, mails, home=home.replica_id))
    for step in range(14):
        for number in range(random.randrange(4)):
            kept.add(stream_id := f"{step}-{number}")
            await sell(random.choice(nodes), stream_id)
            await anyio.sleep(0.01)
        await anyio.sleep(2)
        # Mostly handled streams, the newest first: marks name those.
        choices = sorted(kept if random.random() < 0.15 else kept.intersection(mails), key=_newest_first)
        deleted = choices[: random.randrange(3)]
        for stream_id in deleted:
            kept.remove(stream_id)
            await delete(random.choice(nodes), stream_id)
        await Retention(home.journal, keep_finished=timedelta(0), replicated=True).apply()
        await anyio.sleep(2)
        if has_moved := random.random() < 0.3:
            home = nodes[home is nodes[0]]
            await follower(home.journal, mails, home=home.replica_id).take_over(resume=True)
        has_stopped = await run_briefly(follower(home.journal, mails, home=home.replica_id))
        is_lost = follower is receptor and not set(mails).issuperset(deleted)
        # A new home does not know which losses an operator has accepted at the old one.
        assert has_stopped == is_lost or (has_stopped and has_moved and has_ever_lost), step
        has_ever_lost |= is_lost
        if has_stopped:
            await run_briefly(follower(home.journal, mails, home=home.replica_id, skip_removed=True))
        assert kept <= set(mails), step
        assert [mail for mail, count in Counter(mails).items() if count > 1] == [], step


def _newest_first(stream_id: str) -> list[int]:
    return [-int(part) for part in stream_id.split("-")]
