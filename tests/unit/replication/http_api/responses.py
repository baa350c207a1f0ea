"""Reads metrics, feeds and the web page of a node's HTTP API."""

import json
import re
from contextlib import asynccontextmanager

import aiohttp
import anyio

from calliope import Journal
from calliope.domain import Decider, Repository
from replication.http_api.cluster.metrics import CONTENT_TYPE
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import Tokens, serving_journal
from tests.unit.domain.inspected import Ordered, Paid

SAMPLE = re.compile(r'^([a-z_]+)(\{(?:[a-z_]+="(?:[^"\\\n]|\\[\\"n])*",?)+\})? (-?[0-9.]+)$')


async def samples(api):
    async with api.client.get("/metrics") as response:
        assert response.headers["Content-Type"] == CONTENT_TYPE
        lines = (await response.text()).splitlines()
    found = {}
    for line in lines:
        if line.startswith("#"):
            continue
        name, labels, value = SAMPLE.fullmatch(line).groups()
        assert f"# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}" in lines
        assert any(other.startswith(f"# HELP {name} ") for other in lines)
        found[name + (labels or "")] = float(value)
    return found


PATIENCE_SECONDS = 20.0


@asynccontextmanager
async def feed(api, path, **headers):
    with anyio.fail_after(PATIENCE_SECONDS):
        async with api.client.get(path, headers=headers) as response:
            assert response.status == 200, await response.text()
            yield response


async def next_line(response):
    while True:
        line = await response.content.readline()
        assert line, "the feed has ended"
        if line.strip():
            return line.decode().rstrip("\n")


async def next_element(response):
    return json.loads(await next_line(response))


async def next_changes(response):
    while not (line := (await response.content.readline()).strip()):
        pass
    return json.loads(line)["changes"]


TOKEN = b"unguessable-0123456789"


class Page:
    """The page of a journal, as a browser uses it."""

    def __init__(self, client, journal):
        self.client = client
        self.journal = journal

    async def get(self, path, status=200, **parameters):
        async with self.client.get(path, params=parameters) as response:
            content = await response.json()
            assert response.status == status, content
            return content

    async def post(self, path, status=200, headers=None, **body):
        async with self.client.post(path, json=body, headers=headers) as response:
            content = await response.json()
            assert response.status == status, content
            return content


@asynccontextmanager
async def page_of(token=b"", *, place="memory://", keys=None, **settings):
    def evolve(orders, event):
        orders.append(event.order)  # in place, so the page must keep the state before an event apart
        return orders

    async with Journal.open(place, keys=keys) as journal:
        orders = Repository(journal, Decider([], lambda command, state: command, evolve), Ordered | Paid)
        page = PageSettings(aggregates=[orders], **settings)
        async with (
            serving_journal(
                journal, "127.0.0.1:0", Tokens(admit_all=True) if token == b"" else token, page=page
            ) as url,
            aiohttp.ClientSession(url) as client,
        ):
            yield Page(client, journal)
