"""A web application with a `SharedNode`, for the workers of both releases."""

import os
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from fastapi import FastAPI, Request

import replication
from calliope.web import feed
from crdts import LWWMap
from replication.asgi import SharedNode

FOLDER = Path(os.environ["FOLDER"])

shared = SharedNode(FOLDER / "shop.db", replica_id="web", index=FOLDER / "index", token=os.environb[b"TOKEN"])


@dataclass
class Till:
    sales: int


@asynccontextmanager
async def lifespan(_app):
    async with shared.running():
        yield {"tills": await shared.records.collection("tills", Till)}


app = FastAPI(lifespan=lifespan)
app.mount("/calliope", shared)


def count(form):
    if not form:  # large enough for a worker to keep a copy
        form.update({f"field-{number}": number for number in range(300)})
    form.assign("count", form.get("count", 0) + 1)


@app.post("/sell")
async def sell(request: Request):
    """Use keys, records and files, and return what they count."""
    tills = request.state.tills
    await shared.replicator.update("forms/a", LWWMap, count)
    if await tills.get("front") is None:
        await tills.insert(Till(0), id="front")
    async with tills.edit("front") as till:
        till.sales += 1
    receipt = await shared.files.fetch(await shared.files.add(b"%d" % till.sales))
    await shared.wait_until_held("majority", 60)
    form = await shared.replicator.get("forms/a", LWWMap)
    counts = [form["count"], (await tills.find())["front"].sales, int(receipt.read_bytes())]
    return {"counts": counts, "code": str(Path(replication.__file__).parents[1])}


@app.get("/follow")
async def follow(request: Request, key: str | None = None, prefix: str | None = None):
    updates = shared.replicator.updates(key, prefix=prefix)
    return feed(request, updates, data=lambda update: update.value["count"], restarts=True)
