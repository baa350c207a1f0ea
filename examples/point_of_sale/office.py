"""The back office: one device of the hub, which all workers of the web server share. It has no login."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Any
from uuid import UUID

from fastapi import FastAPI, Header, HTTPException, Request
from fastapi.responses import FileResponse

from calliope import Source
from calliope.web import feed
from examples.point_of_sale.shop import SPACE, Shop
from replication import ConnectionLostError
from replication.asgi import SharedNode
from replication.records import RecordNotFoundError

BY_TILL = "SELECT till, count(*), sum(cents) FROM sales GROUP BY till ORDER BY till"
BY_CATEGORY = """
SELECT category, count(*), sum(sales.cents) FROM sales JOIN products ON products.id = sales.product
GROUP BY category ORDER BY category
"""

FOLDER = Path(os.environ["SHOP_FOLDER"])

shared = SharedNode(
    FOLDER / "office.db",
    index=FOLDER / "office.index",
    replica_id="office",
    cluster=SPACE,
    secret=os.environ["SHOP_SECRET"],
    peers=[os.environ["SHOP_HUB"]],
)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Shop]]:
    async with shared.running():
        yield {"shop": await Shop.declare(shared.records)}


app = FastAPI(lifespan=lifespan, openapi_url=None)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("index.html"))


@app.get("/screen")
async def screen(request: Request, search: str = "") -> Any:
    """Send each part of the page whenever it changes. The parts share a feed, because browsers allow only a few."""
    shop: Shop = request.state.shop
    found = shop.products.watch_search(search, order_by=None if search else "name COLLATE NOACCENT", limit=50)
    parts = named("status", shared.watch_sync_status()).merge(
        named("tills", shop.records.watch(BY_TILL)),
        named("categories", shop.records.watch(BY_CATEGORY)),
        named("products", found.map(lambda products: [*products.values()])),
        named("unsynced", shop.products.watch_unsynced()),
    )
    return feed(request, parts, restarts=True)


def named(name: str, values: Source[object]) -> Source[dict[str, object]]:
    return values.map(lambda value: {name: value})


@app.post("/products/{number}/restock")
async def restock(request: Request, number: int, idempotency_key: Annotated[UUID, Header()]) -> None:
    shop: Shop = request.state.shop
    try:
        await shop.restock(str(number), str(idempotency_key))
    except ConnectionLostError:  # the node's worker has died; with the same id, the delivery counts once
        await shop.restock(str(number), str(idempotency_key))
    except RecordNotFoundError:
        raise HTTPException(404, "there is no such product") from None
