"""The web page at `/ui`: which requests it accepts, and the data that it shows."""

import json

import pytest

from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.parked import Parked
from replication.http_api.page import follower_routes
from tests.unit.domain.inspected import Ordered, Paid
from tests.unit.replication.http_api.responses import TOKEN, page_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def parked(journal):
    """Let a projection park an event; return the projection and the rates that it needs."""
    rates = {}
    projection = Projection("sales", journal, AtLeastOnce([], JournalOffsets(journal)), attempts=1)
    projection.on(Ordered)(lambda record, view: view.append(rates[record.data.order]))
    await journal.event_stream("order-1", Ordered).persist(Ordered("<script>"))
    with pytest.raises(Exception, match="script"):
        await projection.catch_up()
    return projection, rates


async def test_the_page_loads_nothing_from_elsewhere_and_cannot_be_framed():
    async with page_of() as page:
        async with page.client.get("/ui") as response:
            assert (response.status, response.content_type) == (200, "text/html")
            text, policy = await response.text(), response.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
        assert "frame-ancestors 'none'" in policy
        assert "//" not in text.replace("<!doctype", "")
        for name in ("page.js", "lit-html.js", "page.css", "icon.svg"):
            async with page.client.get(f"/ui/files/{name}") as response:
                assert response.status == 200, name
        for name in ("missing.js", "..", "%2e%2e%2froutes.py", "__init__.py"):
            async with page.client.get(f"/ui/files/{name}", allow_redirects=False) as response:
                assert response.status == (302 if name == ".." else 404), name  # the client asks for /ui/


async def test_the_files_of_the_page_need_no_token_and_its_data_does():
    async with page_of(TOKEN) as page:
        for path in ("/ui", "/ui/files/page.js"):
            async with page.client.get(path) as response:
                assert response.status == 200
        await page.get("/ui/data/about", 401)
        async with page.client.get("/ui/data/about", headers={"Authorization": f"Bearer {TOKEN.decode()}"}) as response:
            assert response.status == 200


async def test_other_web_pages_cannot_change_anything():
    async with page_of(allow_changes=True) as page:
        await parked(page.journal)
        decision = {"follower": "projection:sales", "position": 1, "skip": True}
        host = f"{page.client._base_url.host}:{page.client._base_url.port}"
        for origin in ("https://example.org", "null", f"http://{host}.example.org", "http://127.0.0.1:1"):
            await page.post("/ui/data/parked", 403, {"Origin": origin}, **decision)
        assert (await page.get("/ui/data/followers"))["followers"][0]["parked"]
        await page.post("/ui/data/parked", 200, {"Origin": f"http://{host}"}, **decision)
        assert not (await page.get("/ui/data/followers"))["followers"][0]["parked"]


async def test_a_page_is_read_only_unless_changes_are_allowed():
    async with page_of() as page:
        await parked(page.journal)
        refused = await page.post("/ui/data/parked", 403, follower="projection:sales", position=1, skip=True)
        assert "--allow-changes" in refused["error"]
        assert "--allow-changes" in (await page.post("/ui/data/jobs", 403, scheduler="office", job_id="daily"))["error"]


async def test_a_parked_event_is_shown_with_its_traceback_and_retried():
    async with page_of(allow_changes=True) as page:
        projection, rates = await parked(page.journal)
        (follower,) = (await page.get("/ui/data/followers"))["followers"]
        assert follower["parked"][0]["error"] == "KeyError: '<script>'"
        assert "rates[record.data.order]" in follower["parked"][0]["traceback"]
        rates["<script>"] = 1
        await page.post("/ui/data/parked", follower="projection:sales", position=1, skip=False)
        await projection.catch_up()
        assert (await page.get("/ui/data/followers"))["followers"][0]["parked"] == []
        await page.post("/ui/data/parked", 409, follower="projection:sales", position=1, skip=False)


async def test_a_search_finds_events_by_stream_type_tag_and_time():
    async with page_of() as page:
        for order in ("1", "2"):
            orders = page.journal.event_stream(f"order-{order}", Ordered | Paid)
            await orders.persist(Ordered(order), tags=["vip"] if order == "2" else [])
            await orders.persist(Paid(order))
        await page.journal.event_stream("calliope:own", Paid).persist(Paid("0"))

        async def found(**search):
            return [event["position"] for event in (await page.get("/ui/data/events", **search))["events"]]

        assert await found() == [4, 3, 2, 1]
        assert await found(own="1") == [5, 4, 3, 2, 1]
        assert await found(prefix="calliope:") == [5]  # a search for Calliope's own events needs no further choice
        assert await found(prefix="order-2") == [4, 3]
        assert [event["position"] for event in (await page.get("/ui/data/stream", id="order-1"))["events"]] == [2, 1]
        assert await found(type="Paid") == [4, 2]
        assert await found(tag="vip") == [3]
        assert await found(since="2020-01-01T00:00:00Z") == [4, 3, 2, 1]
        assert await found(until="2020-01-01T00:00:00Z") == []
        assert await found(before="3") == [2, 1]
        assert "ISO 8601" in (await page.get("/ui/data/events", 400, since="yesterday"))["error"]


async def test_an_event_is_shown_with_the_state_of_its_aggregate():
    async with page_of() as page:
        orders = page.journal.event_stream("order-1", Ordered | Paid)
        await orders.persist([Ordered("1"), Paid("1"), Paid("2")])
        shown = await page.get("/ui/data/events/2")
        assert shown["event"]["type"] == "Paid"
        assert shown["states"] == {"before": ["1"], "after": ["1", "1"]}
        for position in ("4", "0", "-1", "x", "9" * 30):
            await page.get(f"/ui/data/events/{position}", 404)


async def test_new_events_are_announced_while_the_page_is_open():
    async with page_of() as page, page.client.get("/ui/data/feed", params={"after": 0}) as response:
        await page.journal.event_stream("order-1", Ordered).persist(Ordered("1"))
        while not (line := (await response.content.readline()).strip()):
            pass
        assert json.loads(line) == {"position": 1, "stream_id": "order-1", "type": "Ordered"}


@pytest.mark.parametrize(
    ("allow_changes", "name", "status"), [(True, "sales", 200), (True, "other", 404), (False, "sales", 403)]
)
async def test_a_rebuild_needs_a_known_projection_and_the_right_to_change(allow_changes, name, status):
    async with page_of(allow_changes=allow_changes) as page:
        await parked(page.journal)
        await page.post("/ui/data/rebuilds", status, projection=name)
        (follower,) = (await page.get("/ui/data/followers"))["followers"]
        assert follower["is_rebuild_requested"] == (status == 200)


@pytest.mark.parametrize("path", ["/", "/ui/"])
async def test_nearby_addresses_lead_to_the_page(path):
    async with page_of() as page, page.client.get(path) as response:
        assert (response.status, response.url.path) == (200, "/ui")


async def test_of_many_parked_events_the_first_are_sent_and_all_are_counted(monkeypatch):
    monkeypatch.setattr(follower_routes, "PARKED_MAX", 2)
    async with page_of() as page:
        log = FollowerLog(page.journal, "receptor", "mails")
        for position in (1, 2, 3):
            await log.record_parked(Parked(position, "Ordered", "order-1", "KeyError: 'address'", 1))
        (follower,) = (await page.get("/ui/data/followers"))["followers"]
        assert ([each["position"] for each in follower["parked"]], follower["parked_count"]) == ([1, 2], 3)
