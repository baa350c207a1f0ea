"""Sends requests to a NATS server beside the store, and says how long these tests wait."""

import json
from typing import Any

import nats

from tests.helpers.nats import OwnServer

PATIENCE_SECONDS = 120.0
"""How long anything may take before it counts as stuck."""


async def asked(url: str, subject: str, payload: object) -> dict[str, object]:
    """Send a request to the server without the store; bytes are published unchanged."""
    client = await nats.connect(url.rsplit("/", 1)[0], connect_timeout=round(PATIENCE_SECONDS))
    try:
        data = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
        return json.loads((await client.request(subject, data, timeout=PATIENCE_SECONDS)).data)
    finally:
        await client.close()


def name_in(url: str) -> str:
    return url.rsplit("/", 1)[1].partition("?")[0]


async def asked_jetstream(running: OwnServer, what: str, **question: object) -> dict[str, Any]:
    """Send a request to JetStream's API."""
    client = await nats.connect(running.url, connect_timeout=round(PATIENCE_SECONDS))
    try:
        answer = await client.request(f"$JS.API.{what}", json.dumps(question).encode(), timeout=PATIENCE_SECONDS)
        return dict(json.loads(answer.data))
    finally:
        await client.close()
