"""Three sites sell a clock, while Oslo is cut off. Each has a node, a SQLite file and a web server.

python -m examples.auction
"""

import socket
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from uuid import uuid4

import anyio
import httpx
import uvicorn

from examples.auction import site
from examples.auction.auction import SiteFinished, WinnerDeclared
from examples.auction.web import app_of
from replication import Node


@asynccontextmanager
async def served(node: Node, announce: site.Announce) -> AsyncIterator[httpx.AsyncClient]:
    """Run the workers and the web server of a site, and provide a client for it."""
    async with site.running(node, announce) as auctions, anyio.create_task_group() as tasks:
        server = uvicorn.Server(uvicorn.Config(app_of(node.replica_id, auctions), log_config=None, ws="none"))
        listener = socket.create_server(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        tasks.start_soon(server.serve, [listener])
        async with httpx.AsyncClient(base_url=url, trust_env=False, timeout=60) as client:
            yield client
        server.should_exit = True


async def bid(client: httpx.AsyncClient, bidder: str, cents: int) -> None:
    offer, headers = {"bidder": bidder, "cents": cents}, {"Idempotency-Key": str(uuid4())}
    answer = await client.post("/lots/clock/bids", json=offer, headers=headers)
    print(f"{bidder} bids {cents}:", "accepted" if answer.is_success else answer.json()["detail"])


async def show(name: str, client: httpx.AsyncClient) -> None:
    print(f"{name}:", (await client.get("/lots/clock")).json())


async def arrival(node: Node, event_class: type, count: int) -> None:
    """Wait until a site has some events of a class."""
    await node.journal.live_records(types=event_class, event_type=event_class).take(count).run_drain()


async def main(folder: Path) -> None:
    announcements: list[str] = []
    was_announced = anyio.Event()

    async def announce(key: str, text: str) -> None:
        announcements.append(text)  # a mail service would get the key too, to drop a repetition
        was_announced.set()

    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        berlin = await enter(Node.open(folder / "berlin.db", replica_id="berlin", listen="127.0.0.1:0"))
        lisbon = await enter(Node.open(folder / "lisbon.db", replica_id="lisbon", peers=[berlin.address]))
        oslo = await enter(Node.open(folder / "oslo.db", replica_id="oslo"))  # it cannot reach the others yet
        nodes = berlin, lisbon, oslo
        web = {node.replica_id: await enter(served(node, announce)) for node in nodes}

        print("Oslo is cut off.")
        await bid(web["berlin"], "Ada", 100)
        await bid(web["lisbon"], "Grace", 120)
        await web["berlin"].post("/lots/clock/finish")
        for node in (berlin, lisbon):
            await arrival(node, SiteFinished, 2)
        await bid(web["lisbon"], "Alan", 200)
        await bid(web["oslo"], "Edsger", 150)
        await show("berlin", web["berlin"])
        await show("oslo", web["oslo"])

        print("Oslo is connected.")
        oslo.add_peer(berlin.address)
        for node in nodes:
            await arrival(node, WinnerDeclared, 1)
            await show(node.replica_id, web[node.replica_id])
        await was_announced.wait()
    print("announced:", announcements)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        anyio.run(main, Path(temporary))
