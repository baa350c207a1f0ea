"""What a hub tells its operator, and what it keeps from customers and strangers."""

import logging
import sys
from contextlib import asynccontextmanager

import aiohttp
import anyio
import pytest

from replication.http_api.guard.paths import without_paths
from replication.spaces import health
from tests.integration.spaces.hub_requests import ADD, asked, bearer, metrics, probes
from tests.integration.spaces.hubs import PATIENCE, admitted, device, hub_in, told

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def _fresh_answers(monkeypatch):
    monkeypatch.setattr(health, "REUSE_SECONDS_MAX", 0)


async def test_the_metrics_count_spaces_and_refusals_and_only_the_log_names_them(tmp_path, caplog):
    @asynccontextmanager
    async def running(space):
        if space.name == "zeta":
            raise RuntimeError("a bug")
        yield

    async with hub_in(tmp_path, running=running, space_bytes_max=1) as hub:
        for name, status in ("acme", 507), ("zeta", 503):
            await admitted(hub, name, "ana")
            token = await hub.registry.new_token(name)
            assert (await asked(f"http://{hub.address}/spaces/{name}/keys/items", token, ADD))[0] == status
        async with device(hub, "acme", "ana", "0" * 64):
            await told(caplog, "the secrets differ")
        found = await metrics(hub)
        assert [found[f"{kind}spaces"] for kind in ("", "open_", "full_", "failed_")] == [2, 1, 2, 1]
        assert found['http_refusals_total{status="507"}'] == 1
        assert min(found["device_refusals_total"], found["disk_free_bytes"], found["journal_bytes"]) > 0
        assert len(list(tmp_path.rglob("journal.db-wal"))) == 1  # the closed one was left as it is
        assert "the space acme is full" in caplog.text
        assert await probes(hub) == [200, 200, 200]
        await hub.registry.set_limit("acme", 2**30)
        assert (await metrics(hub))["full_spaces"] == 1
        await hub.registry.delete_space("acme")
        assert await probes(hub) == [200, 503, 200]
        for path in ("health", "ready", "metrics"):
            assert "zeta" not in (await asked(f"http://{hub.address}/{path}"))[1]
        await hub.registry.delete_space("zeta")
        assert await probes(hub) == [200, 200, 200]


async def test_a_hub_is_unhealthy_while_it_cannot_write(tmp_path, monkeypatch):
    def fail(**_):
        raise OSError("No space left on device")

    async with hub_in(tmp_path) as hub:
        with monkeypatch.context() as patch:
            patch.setattr(health, "TemporaryFile", fail)
            assert await probes(hub) == [503, 503, 200]
        assert await probes(hub) == [200, 200, 200]


async def test_a_hub_with_a_damaged_registry_is_unhealthy(tmp_path):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme", "ana")
        await hub.registry.tables.rows("PRAGMA wal_checkpoint(TRUNCATE)")
        [(page,)] = await hub.registry.tables.rows("SELECT rootpage FROM sqlite_master WHERE name = 'devices'")
        damage = f"import sys; f = open(sys.argv[1], 'r+b', 0); f.seek({page - 1} * 4096); f.write(bytes(4096))"
        await anyio.run_process([sys.executable, "-c", damage, hub.registry.folder.registry])
        assert await probes(hub) == [503, 503, 200]
        assert (await metrics(hub))["healthy"] == 0


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot delete a file that SQLite has open")
async def test_the_log_names_the_space_and_the_file_of_an_error_and_the_answer_has_no_path(tmp_path, caplog):
    async with hub_in(tmp_path / "two words") as hub:
        await admitted(hub, "acme")
        token, url = await hub.registry.new_token("acme"), f"http://{hub.address}/spaces/acme"
        data = {"error": "/var/lib/mine"}
        assert "/var/lib/mine" in (await asked(f"{url}/streams/s/events", token, {"type": "T", "data": data}))[1]
        [space] = await hub.registry.spaces()
        space.journal.unlink()
        for status, text in await asked(f"{url}/keys/items", token, ADD), await asked(f"{url}/ready", token):
            assert status >= 500
            assert "was deleted" in text
            assert not any(part in text for part in (tmp_path.name, "words", space.journal.parent.name))
        assert any(text.startswith("space acme: POST") and str(space.journal) in text for text in caplog.messages)
        assert (await metrics(hub))["failed_spaces"] == 1


async def test_only_the_lines_of_the_library_within_a_space_get_its_name(tmp_path, caplog):
    @asynccontextmanager
    async def running(_):
        logging.getLogger("calliope.domain").warning("%d parked", 1)
        logging.getLogger("shop").warning("mine")
        yield

    async with hub_in(tmp_path, running=running) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme"):
            pass
        logging.getLogger("calliope.domain").warning("outside")
    assert caplog.messages == ["space acme: 1 parked", "mine", "outside"]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ('File "/srv/app/views.py", line 3', 'File "…", line 3'),
        (r"failed (C:\hub\journal.db: FullError)", "failed (…: FullError)"),
        ("acme/till/1 and GET /keys", "acme/till/1 and GET /keys"),
    ],
)
def test_paths_are_left_out(text, shown):
    assert without_paths(text, "/hub") == shown


async def test_the_probe_of_a_space_tells_a_stranger_of_that_of_the_hub(tmp_path):
    async with hub_in(tmp_path) as hub:
        status, text = await asked(f"http://{hub.address}/spaces/acme/health")
        assert (status, "at its root" in text) == (401, True)


async def test_a_feed_says_that_its_space_has_closed(tmp_path):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        headers = bearer(await hub.registry.new_token("acme")) | {"Accept": "text/event-stream"}
        async with aiohttp.request("GET", f"http://{hub.address}/spaces/acme/feed", headers=headers) as feed:
            await hub.registry.delete_space("acme")
            with anyio.fail_after(PATIENCE):
                assert 'event: failure\ndata: {"error":"the space has closed' in await feed.text()
