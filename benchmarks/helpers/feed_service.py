"""The service that `benchmarks.live_feeds` measures."""

import os
import time
from dataclasses import dataclass

from fastapi import FastAPI, Request

from calliope import Journal
from calliope.web import feed, lifespan


@dataclass
class Said:
    at: float


@lifespan
async def running(app):
    async with Journal.open(os.environ["JOURNAL"]) as app.state.journal:
        yield


app = FastAPI(lifespan=running)


@app.post("/rooms/{room}")
async def say(room: str):
    await app.state.journal.event_stream(room, Said).persist(Said(time.monotonic()))


@app.get("/rooms/{room}")
async def listen(request: Request, room: str):
    return feed(request, app.state.journal.event_stream(room, Said).live_records)
