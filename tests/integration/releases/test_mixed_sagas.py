"""Workers of two releases share a saga and a receptor, and are killed. Each command keeps its one id."""

import asyncio
import os
import sys
from collections import Counter, defaultdict
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from calliope import Journal
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.waiting import eventually
from tests.integration.releases import saga_worker
from tests.integration.releases.saga_worker import Ordered, Step

pytestmark = pytest.mark.soak

STEPS = ("reserve", "charge", "book")


class Deployment:
    """The workers of one journal."""

    def __init__(self, url: str, folder: Path, processes: ExitStack) -> None:
        self.url = url
        self.workers: list[Popen[str]] = []
        self.hold = folder / "calls.hold"
        self._calls = folder / "calls"
        self._calls.touch()
        self._processes = processes

    def start(self, release: Path, *unique_ids: str) -> None:
        command = [sys.executable, "-P", saga_worker.__file__, self.url, str(self._calls), *unique_ids]
        worker = Popen(command, env=_environment(release), stdout=PIPE, text=True)
        self._processes.enter_context(worker)
        self._processes.callback(worker.kill)
        assert worker.stdout.readline() == f"{release}\n"
        self.workers.append(worker)

    def kill_oldest(self) -> None:
        worker = self.workers.pop(0)
        worker.kill()
        assert worker.wait() == -9

    def calls(self) -> Counter[str]:
        return Counter(line.partition(" as ")[0] for line in self._calls.read_text().splitlines())

    def ids(self) -> dict[str, set[str]]:
        """Return the ids under which each command was delivered."""
        ids = defaultdict(set)
        for line in self._calls.read_text().splitlines():
            call, _, command_id = line.partition(" as ")
            ids[call].add(command_id)
        return ids

    async def wait_for(self, numbers: range, *steps: str) -> None:
        expected = {f"{step} {number}" for step in steps for number in numbers}

        def check() -> None:
            assert self.calls().keys() >= expected

        await asyncio.to_thread(eventually, check)


def _environment(release: Path) -> dict[str, str]:
    return os.environ | {"PYTHONPATH": str(release), "PYTHONDONTWRITEBYTECODE": ""}


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def deployment(request, tmp_path):
    with ExitStack() as stack:
        if request.param == "postgres":
            url = url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
        elif request.param == "nats":
            url = f"{stack.enter_context(nats.own_server()).url}/shop"
        else:
            url = str(tmp_path / "shop.db")
        yield Deployment(url, tmp_path, stack)


async def upgrade(deployment: Deployment, workers: list[tuple]) -> None:
    """Replace each worker with the next one while both followers have commands under way."""
    count = 0

    async def order() -> range:
        """Write three orders, one for each process and ledger."""
        nonlocal count
        count += 3
        for number in range(count - 3, count):
            event_id = f"request-{number}" if number % 2 else None
            await journal.event_stream(f"order-{number}", Ordered).persist(Ordered(number), event_id=event_id)
        return range(count - 3, count)

    async with Journal.open(deployment.url) as journal:
        deployment.start(*workers[0])
        await deployment.wait_for(await order(), *STEPS)

        # The oldest worker has the receptor's turn. So the kills hand commands from old to new, back, and forth again.
        for joining in workers[1:]:
            deployment.start(*joining)
            await deployment.wait_for(await order(), *STEPS)
            deployment.hold.touch()
            await deployment.wait_for(await order(), "reserve", "book")
            deployment.kill_oldest()
            deployment.hold.unlink()
            await deployment.wait_for(await order(), *STEPS)
            await deployment.wait_for(range(count), *STEPS)

        done = [(each.data.name, each.data.number) async for each in journal.records(prefix="ledger-", event_type=Step)]
    assert Counter(done) == Counter((step, number) for step in STEPS for number in range(count))
    assert {call: ids for call, ids in deployment.ids().items() if len(ids) > 1} == {}
    repeated = {call.split()[0] for call, times in deployment.calls().items() if times > 1}
    assert repeated >= {"reserve", "book"}, "the kills must interrupt commands of both followers"


@pytest.mark.parametrize("has_time", [False, True], ids=["no argument", "a time for unique ids"])
def test_each_command_keeps_its_id(deployment, old, new, has_time):
    unique_ids = [(datetime.now(UTC) + timedelta(days=1)).isoformat()] if has_time else []
    asyncio.run(upgrade(deployment, [(release, *unique_ids) for release in (old, new, old, new)]))
