"""What the other workers do while one is frozen with a lock or a lease, and what it does afterwards. See `table.py`."""

from collections.abc import Iterator

import anyio
import pytest

from tests.helpers import nats
from tests.helpers.waiting import PATIENCE_SECONDS
from tests.integration.domain.view_engines import new_database
from tests.integration.freezes.table import ROWS
from tests.integration.freezes.trials import Place, Trial

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]


@pytest.fixture(scope="module")
def nats_url() -> Iterator[str]:
    with nats.server() as url:
        yield url


@pytest.fixture
def server_url(row, request) -> str:
    return "" if row.store == "sqlite" else request.getfixturevalue(f"{row.store}_url")


@pytest.mark.parametrize(
    "row", [pytest.param(row, id=row.name, marks=[] if row.is_in_ci else pytest.mark.release_check) for row in ROWS]
)
async def test_a_worker_freezes_while_it_holds(row, server_url, tmp_path, caplog):
    url = str(tmp_path / "shop.db")
    if row.store == "postgres":
        url = await new_database(server_url)
    elif row.store == "nats":
        url = nats.url_of_journal(server_url, nats.new_journal())
    with anyio.fail_after(2 * PATIENCE_SECONDS):
        await row.check(Trial(row, Place(url, tmp_path), caplog))
