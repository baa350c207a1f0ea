"""Workflows in the data of the web page, and in the metrics of a node."""

import pytest

from replication.http_api.page import workflow_routes
from tests.unit.domain.workflows import operated
from tests.unit.replication.http_api.http_nodes import two_apis
from tests.unit.replication.http_api.responses import page_of, samples

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def fill(journal, home=None):
    async with (shop := operated.workflows_on(journal, home)).running():
        await operated.fill(shop)


async def test_a_search_continues_page_by_page(monkeypatch):
    for limit in ("WORKFLOWS", "SEARCHED_MAX", "STEPS"):
        monkeypatch.setattr(workflow_routes, limit, 1)

    async def ids(**search):
        found = await page.get("/ui/data/workflows", **search)
        rest = await ids(**search | {"after": found["next"]}) if found["next"] else []
        return [each["id"] for each in found["workflows"]] + rest

    async with page_of() as page:
        assert await ids() == []
        await fill(page.journal)
        assert await ids() == ["done", "order:1", "stuck"]
        assert await ids(state="waiting") == await ids(prefix="o") == ["order:1"]
        assert (await ids(state="parked"), await ids(state="succeeded")) == (["stuck"], ["done"])
        last = await page.get("/ui/data/workflow", name="shop", id="done")
        earlier = await page.get("/ui/data/workflow", name="shop", id="done", before=last["next"])
        assert [each["name"] for each in earlier["steps"] + last["steps"]] == ["do", "end"]


async def test_what_cannot_be_done_is_refused():
    async with page_of() as page:
        await page.post("/ui/data/workflow", 403, name="shop", id="stuck", what="retry")
    async with page_of(allow_changes=True) as page:
        await fill(page.journal)
        await page.get("/ui/data/workflows", 400, state="asleep")
        await page.get("/ui/data/workflow", 404, name="shop", id="nothing")
        await page.post("/ui/data/workflow", 404, name="shop", id="nothing", what="cancel")
        for what in ("retry", "cancel"):
            await page.post("/ui/data/workflow", 409, name="shop", id="done", what=what)


async def test_metrics_count_open_and_parked_workflows():
    async with two_apis() as (berlin, _):
        await fill(berlin.node.journal, home="berlin")
        found = await samples(berlin)
        assert [found[f'calliope_workflows_{each}{{name="shop"}}'] for each in ("open", "parked")] == [2, 1]
