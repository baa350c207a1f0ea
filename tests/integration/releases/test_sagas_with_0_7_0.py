"""Workers of 0.7.0 and of this release run one saga and one receptor, and are killed. No command is carried out twice.

The test follows the upgrade page: any mix of workers runs until the time in `unique_ids`, and only new ones after it.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from calliope import Journal
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.releases.saga_deployment import STEPS, Deployment
from tests.integration.releases.saga_worker import Ordered, Step

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.7.0", in_ci=["0.7.0"])]

SWITCH = datetime.now(UTC) + timedelta(days=1)
"""The time in `unique_ids`. The test reaches it by moving the clock that stamps the orders."""


@pytest.fixture
def processes() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


async def upgrade(deployment: Deployment, old: Path, new: Path) -> None:
    ahead, count = timedelta(), 0

    async def order(shared_id: str | None = None) -> range:
        """Write three orders, one for each process and ledger."""
        nonlocal count
        count += 3
        for number in range(count - 3, count):
            event_id = shared_id or (f"request-{number}" if number % 2 else None)
            await journal.event_stream(f"order-{number}", Ordered).persist(Ordered(number), event_id=event_id)
        return range(count - 3, count)

    def clock() -> int:
        return round((datetime.now(UTC) + ahead).timestamp() * 1_000_000)

    async with Journal.open(deployment.url, clock=clock) as journal:
        await order()
        deployment.start(old)
        await deployment.wait_for(range(count), *STEPS)

        # The oldest worker has the receptor's turn. So the kills hand commands from old to new, back, and forth again.
        time = SWITCH.isoformat()
        for joining in ((new, time), (old,), (new, time), (new, time)):
            deployment.start(*joining)
            await order()
            await deployment.wait_for(range(count), *STEPS)
            deployment.hold.touch()
            await deployment.wait_for(await order(), "reserve", "book")
            deployment.kill_oldest()
            deployment.hold.unlink()
            await deployment.wait_for(range(count), *STEPS)

        # Only new workers are left. From now on, events with one id are told apart, also across a kill.
        ahead = timedelta(days=2)
        deployment.start(new, time)
        deployment.hold.touch()
        await deployment.wait_for(await order("one-run"), "reserve", "book")
        await order("one-run")
        deployment.kill_oldest()
        deployment.hold.unlink()
        await deployment.wait_for(range(count), *STEPS)

        done = [record.data async for record in journal.records(prefix="ledger-", event_type=Step)]
        assert Counter((each.name, each.number) for each in done) == Counter(
            (step, number) for step in STEPS for number in range(count)
        )
        for process in range(3):
            of_saga = [(each.number, each.name) for each in done if each.name != "book" and each.number % 3 == process]
            assert of_saga == [(number, name) for number in range(process, count, 3) for name in STEPS[:2]]
    repeated = {call.split()[0] for call, times in deployment.calls().items() if times > 1}
    assert repeated >= {"reserve", "book"}, "the kills must interrupt commands of both followers"


def test_on_sqlite(old, new, tmp_path, processes):
    asyncio.run(upgrade(Deployment(str(tmp_path / "shop.db"), tmp_path, processes), old, new))


def test_on_postgres(old, new, tmp_path, postgres_url, processes):
    asyncio.run(upgrade(Deployment(url_of_schema(postgres_url, new_schema()), tmp_path, processes), old, new))
