"""Across regions, each write travels about once to each replica, and backlogs near the speed of the link."""

import anyio
import pytest

from tests.simulation.distances import ROWS
from tests.simulation.regions import assign, in_regions, value_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ROWS)
def test_a_figure_stays_near_its_physical_limit(name, caplog):
    row = ROWS[name]
    assert 0.9 * row.limit < in_regions(row.measure) <= row.allowed
    assert "stalled" in name or "thin" in name or not [each for each in caplog.records if each.levelname != "INFO"]


def test_a_majority_is_reached_while_a_member_joins_and_a_link_stalls_in_one_direction():
    """The other nodes report the stalled member as alive, so the roll call needs its answer."""

    async def script(regions):
        europe, america, asia = await regions.mesh(3)
        regions.stalled_until[europe.replica_id, asia.replica_id] = anyio.current_time() + 14
        for number in range(8):
            await assign(europe, "question", number)
            await anyio.sleep(0.5)
        await regions.node("us-2", america.replica_id)
        await anyio.sleep(1)
        await assign(europe, "question", "last", replicas="majority")
        assert await value_of(asia, "question", replicas="majority", timeout=3) == "last"

    in_regions(script)
