"""The stories of `tests/simulation/deleting`, in real time on SQLite and PostgreSQL.

Only these stores put several changes into one entry, so only here are entries thinned in part.
"""

from pathlib import Path

import pytest

from tests.helpers.postgres import new_schema, url_of_schema
from tests.simulation.deleting.stories import tell_on

pytestmark = [pytest.mark.slow, pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LATER = [pytest.mark.soak, pytest.mark.release_check]


@pytest.mark.parametrize("seed", [2, *[pytest.param(seed, marks=LATER) for seed in range(3, 9)]])
async def test_replicas_on_both_stores_delete_exactly_what_was_chosen(seed, tmp_path, postgres_url):
    def place_of(name: str) -> Path | str:
        if (int(name[1:]) + seed // 2) % 2:
            return url_of_schema(postgres_url, new_schema())
        (tmp_path / name).mkdir()
        return tmp_path / name

    print(happened := await tell_on(seed, place_of))
    assert happened["events that had to be left"]
