"""Names, paths and parameters from clients: reserved ones are refused, and none of them causes a 500."""

from urllib.parse import quote

import pytest
from yarl import URL

from replication.keys.states.old_forgetting import NOTICE
from tests.unit.replication.http_api.http_nodes import api
from tests.unit.replication.http_api.responses import page_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_the_page_serves_only_its_own_files(tmp_path):
    note = tmp_path / "note.txt"
    note.write_text("private")
    names = [str(note), "../" * 30 + str(note), "../files/page.js", "..\\page.js", "a" * 300 + ".js", "\0.js"]
    async with api(token=b"unguessable-0123456789") as node:
        assert (await node.client.get("/ui/files/page.js")).status == 200
        for name in names:
            await node.get(URL(f"/ui/files/{quote(name, safe='')}", encoded=True), 404)


async def test_clients_cannot_write_reserved_streams_or_types():
    async with api() as node:
        for path in ("/streams/calliope:forgotten/events", "/stream/events?name=calliope%3Akeys"):
            for kind in ("plain", "replicated", None):
                assert "reserved" in (await node.post(path, 403, type="Note", kind=kind))["error"]
        await node.post("/streams/office-daily/events", 403, type="calliope.job.scheduled")
        assert (await node.get("/streams"))["streams"] == []


async def test_clients_can_neither_change_nor_read_the_keys_of_the_node():
    async with api() as node:
        await node.do("visits", "GCounter", "increment", expires_after=600)
        (register,) = await node.node.replicator.keys("calliope:expiry:").run_collect()
        for key in (register, quote(NOTICE), "calliope:other"):
            await node.do(key, "GCounter", "increment", status=403)
            await node.delete(f"/keys/{key}", 403)
        for path in ("/key", "/key/feed", "/ui/data/key"):
            await node.get(path, 403, name=register)
        for path in ("/keys", "/updates"):
            await node.get(path, 403, prefix="calliope:expiry:")
        assert (await node.get("/keys"))["keys"] == ["visits"]


async def test_the_page_refuses_invalid_names_of_jobs():
    async with page_of(allow_changes=True) as page:
        for name in ("a" * 600, "\0"):
            await page.post("/ui/data/jobs", 400, scheduler=name, job_id=name)
