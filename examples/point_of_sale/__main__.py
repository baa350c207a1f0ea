"""Run a hub, two tills with invented customers, and the back office with two workers. Ctrl+C ends all."""

import argparse
import os
import random
import signal
import sys
import tempfile
from contextlib import AsyncExitStack
from functools import partial
from itertools import count
from pathlib import Path

import anyio

from examples.point_of_sale.books import keep_books
from examples.point_of_sale.shop import CATALOGUE, SPACE, Shop
from examples.point_of_sale.till import opened_till, show_status
from replication import Node
from replication.records import Records
from replication.spaces import Hub


async def set_up(hub: Hub, folder: Path) -> dict[str, str]:
    """Create the shop with its products, and return the environment of the back office."""
    await hub.registry.add_space(SPACE)
    async with hub.space(SPACE) as space, Records.open(space.node, space.folder / "index.db") as records:
        await (await Shop.declare(records)).products.insert(CATALOGUE)
    secret = await hub.registry.add_device(SPACE, "office")
    return {"SHOP_FOLDER": str(folder), "SHOP_HUB": hub.address, "SHOP_SECRET": secret}


async def serve_customers(node: Node, shop: Shop, hub: str) -> None:
    """Sell for ever. The till on the terrace loses its network for five of every ten sales."""
    await node.sync()  # a new till needs the products
    for number in count(1):
        await shop.sell(node, random.choice(CATALOGUE).id)
        await anyio.sleep(random.uniform(1, 3))
        if node.replica_id == "terrace" and number % 5 == 0:
            (node.remove_peer if node.peer_addresses else node.add_peer)(hub)


async def run_office(port: int, environment: dict[str, str]) -> int:
    """Run the web server until it ends or this program gets a signal, and return its exit code."""
    command = [sys.executable, "-m", "uvicorn", "examples.point_of_sale.office:app", "--workers=2", f"--port={port}"]
    command.append("--timeout-worker-healthcheck=60")  # on a busy machine, uvicorn would kill each worker as it starts
    start = partial(anyio.open_process, stdout=None, stderr=None, env=os.environ | environment)
    with anyio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with await start([*command, "--no-access-log"]) as server, anyio.create_task_group() as tasks:

            async def pass_signals_on() -> None:
                async for _ in signals:
                    server.terminate()

            tasks.start_soon(pass_signals_on)
            code = await server.wait()
            tasks.cancel_scope.cancel()
    return code


async def main(folder: Path, port: int) -> int:
    async with Hub.open(folder / "hub", listen="127.0.0.1:0", running=keep_books) as hub, AsyncExitStack() as stack:
        environment, tills = await set_up(hub, folder), []
        for name in ("counter", "terrace"):
            secret = await hub.registry.add_device(SPACE, name)
            tills.append(await stack.enter_async_context(opened_till(folder, name, secret, hub.address)))
        async with anyio.create_task_group() as tasks:
            for node, shop in tills:
                tasks.start_soon(show_status, node)
                tasks.start_soon(serve_customers, node, shop, hub.address)
            code = await run_office(port, environment)
            tasks.cancel_scope.cancel()
        async with hub.space(SPACE) as space:
            for till, sales in await space.state.fetch("SELECT till, count(*) FROM bookings GROUP BY till"):
                print(f"{till}: {sales} booked on the hub")
    return code


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m examples.point_of_sale", description=__doc__)
    parser.add_argument("--port", type=int, default=8000)
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(anyio.run(main, Path(temporary), parser.parse_args().port))
