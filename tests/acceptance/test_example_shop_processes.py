"""The shop of `examples/shop` as processes on one journal, started with one command and used over HTTP."""

import socket
from collections.abc import Awaitable, Callable
from fcntl import LOCK_EX, flock
from pathlib import Path

import anyio
import pytest
from aiohttp import ClientConnectionError, ClientSession

from calliope import Journal
from examples.shop.__main__ import options_in
from examples.shop.processes import NAMES, run
from tests.acceptance.shop_client import Answer, ShopClient
from tests.acceptance.shop_folds import folded, shown, stories
from tests.acceptance.shop_processes import HUNG_SECONDS, shop_processes

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ORDERS_AT_ONCE = 5

PAUSE_SECONDS = 0.05
"""The pause between two queries of a view."""


@pytest.fixture
async def session(anyio_backend):
    async with ClientSession() as session:
        yield session


class PersistentClient(ShopClient):
    """Repeats a command with the same id if a killed part did not answer."""

    async def post(self, url, headers, body) -> Answer:
        while True:
            try:
                return await super().post(url, headers, body)
            except ClientConnectionError:
                await anyio.sleep(PAUSE_SECONDS)

    async def get(self, url) -> Answer:
        while True:
            try:
                return await super().get(url)
            except ClientConnectionError:
                await anyio.sleep(PAUSE_SECONDS)

    async def until_status(self, part: str, order: str, status: str) -> dict[str, str]:
        """Query a view until it shows a status."""
        with anyio.fail_after(HUNG_SECONDS):
            while True:
                answer = await self.ask(part, order)
                if answer.status == 200 and answer.content["status"] == status:
                    return answer.content
                await anyio.sleep(PAUSE_SECONDS)

    async def done(self, part: str, order: str, command_type: str, **fields: str) -> int:
        """Send a command that must succeed, and return the position of its event."""
        answer = await self.send(part, order, command_type, **fields)
        assert answer.status == 200, answer
        position: int = answer.content["position"]
        return position


@pytest.mark.soak
async def test_one_command_runs_the_whole_shop(tmp_path, session):
    with shop_processes(tmp_path, pay_within=3600) as shop:
        client = PersistentClient(session, shop.addresses)
        order = await client.confirmed(("lamp", "19.90", 3), ("chair", "49.50", 2))
        assert (await client.until_status("invoicing", order, "open"))["amount"] == "158.70"
        await client.done("invoicing", order, "receive-payment", amount="158.70")
        await client.until_status("shipping", order, "created")
        await client.done("shipping", order, "deliver-shipment")
        await client.until_status("headquarters", order, "completed")
        await client.until_status("sales", order, "closed")
    await check(tmp_path, {"completed": 1})


@pytest.mark.soak
async def test_a_killed_part_loses_nothing_and_repeats_nothing(tmp_path, session):
    with shop_processes(tmp_path, pay_within=3600) as shop:
        client = PersistentClient(session, shop.addresses)
        for name in NAMES:
            await buy_while_killed(client, lambda name=name: shop.kill(name))
    await check(tmp_path, {"completed": len(NAMES) * ORDERS_AT_ONCE})


@pytest.mark.soak
async def test_a_deadline_that_passes_while_all_parts_are_down_takes_effect_after_the_restart(tmp_path, session):
    with shop_processes(tmp_path, pay_within=0.5, survives=False) as shop:
        client = PersistentClient(session, shop.addresses)
        unpaid = await client.confirmed(("lamp", "19.90", 3))
        shop.process.kill()
    with shop_processes(tmp_path, pay_within=0.5) as shop:
        client = PersistentClient(session, shop.addresses)
        await client.until_status("headquarters", unpaid, "cancelled")
        await client.until_status("sales", unpaid, "cancelled")
        paid = await client.done("invoicing", unpaid, "receive-payment", amount="59.70")
        invoice = (await client.ask("invoicing", unpaid, paid)).content
        assert (invoice["status"], invoice["received"], invoice["refunded"]) == ("cancelled", "59.70", "59.70")
        assert (await client.ask("shipping", unpaid)).status == 404
    await check(tmp_path, {"refunded": 1})


async def test_the_command_reports_why_it_cannot_start(tmp_path, capsys):
    for arguments in (["--pay-within", "-1"], ["--pay-within", "soon"], ["--port", "65535"]):
        with pytest.raises(SystemExit, match="2"):
            options_in(arguments)
        assert arguments[1] in capsys.readouterr().err
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match=f"cannot listen on port {port}"):
            await run(tmp_path, port, 60.0)
    with (tmp_path / "shop.lock").open() as file:
        flock(file, LOCK_EX)
        with pytest.raises(OSError, match="another shop uses"):
            await run(tmp_path, 0, 60.0)


async def buy_while_killed(client: PersistentClient, kill: Callable[[], None]) -> None:
    """Complete some orders, and kill a part after each step."""

    async def together(step: Callable[[str], Awaitable[object]]) -> None:
        async with anyio.create_task_group() as tasks:
            for order in orders:
                tasks.start_soon(step, order)
            tasks.start_soon(anyio.to_thread.run_sync, kill)

    orders = [await client.confirmed(("lamp", "19.90", 3)) for _ in range(ORDERS_AT_ONCE)]
    await together(lambda order: client.until_status("invoicing", order, "open"))
    await together(lambda order: client.done("invoicing", order, "receive-payment", amount="59.70"))
    await together(lambda order: client.until_status("shipping", order, "created"))
    await together(lambda order: client.done("shipping", order, "deliver-shipment"))
    for order in orders:
        await client.until_status("headquarters", order, "completed")
        await client.until_status("sales", order, "closed")
        await client.until_status("shipping", order, "delivered")


async def check(directory: Path, endings: dict[str, int]) -> None:
    """Check the outcomes of the orders, that nothing happened twice, and that the views match the journal."""
    async with Journal.open(directory / "journal.db") as journal:
        assert await stories(journal) == endings
        for part in NAMES:
            assert shown(part, directory) == await folded(part, journal)
