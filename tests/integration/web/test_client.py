"""The JavaScript client in Node.js, against a node, two replicas, a hub and applications. See `client_stories.mjs`."""

import shutil
import subprocess
import zipfile
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import anyio
import pytest
from aiohttp import web

from calliope.web.client import client_source
from replication import Node
from replication.http_api import Access, application, serving
from replication.http_api.server import answer, serving_application
from tests.helpers.older_project import ROOT, pip
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in
from tests.integration.web.node_clients import API, TOKEN, service

on_asyncio = pytest.mark.event_loops("asyncio")


def play(folder: Path, story: str, url: str, token: str, other_url: str = "") -> None:
    """Run stories with the client that a server gives to a caller without a token."""
    assert shutil.which("node"), "this test needs Node.js 26"
    with build_opener(ProxyHandler({})).open(f"{url}/client.js", timeout=PATIENCE) as response:
        (folder / "client.mjs").write_bytes(response.read())
    stories = shutil.copy(Path(__file__).with_name("client_stories.mjs"), folder)
    command = ["node", stories, story, url, token, other_url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.anyio
@on_asyncio
async def test_requests_count_once_and_feeds_have_no_gap(tmp_path):
    access = Access(TOKEN.encode(), b"withdrawn-0123456789abcdef")

    async def withdraw(_request):
        access.replace(TOKEN.encode())
        return answer({})

    def made(on_asked, is_beyond_limit):
        app = application(berlin, access, on_asked, is_beyond_limit)
        app.add_routes([web.post("/withdraw", withdraw)])
        return app

    async with (
        Node.open("memory://", replica_id="berlin") as berlin,
        Node.open("memory://", replica_id="stranger") as stranger,
        serving_application(made, "127.0.0.1:0", access) as url,
        serving(stranger, "127.0.0.1:0", access) as other_url,
    ):
        await anyio.to_thread.run_sync(play, tmp_path, "node", url, TOKEN, other_url)


@pytest.mark.anyio
@on_asyncio
async def test_a_repetition_on_another_replica_asks_for_the_first_attempt(tmp_path):
    async with (
        Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin,
        Node.open("memory://", replica_id="lisbon", peers=[berlin.address]) as lisbon,
        serving(berlin, "127.0.0.1:0", TOKEN.encode()) as url,
        serving(lisbon, "127.0.0.1:0", TOKEN.encode()) as other_url,
    ):
        await add(lisbon, "tea", replicas=2)
        await anyio.to_thread.run_sync(play, tmp_path, "replicas", url, TOKEN, other_url)


@pytest.mark.anyio
@on_asyncio
async def test_a_repetition_succeeds_on_a_hub_while_a_device_is_offline(tmp_path):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret) as ana:
            await add(ana, "tea", replicas=2)
        url, token = f"http://{hub.address}/spaces/acme", await hub.registry.new_token("acme")
        await anyio.to_thread.run_sync(play, tmp_path, "hub", url, token)


@pytest.mark.parametrize("framework", ["fastapi", "litestar", "django"])
def test_an_application_serves_the_client_and_the_client_follows_its_feed(tmp_path, framework):
    with service(tmp_path, framework) as (server, client):
        served = client.get("/client.js")
        assert (served.content, served.headers["Content-Type"]) == (client_source(), "text/javascript; charset=utf-8")
        play(tmp_path, "application", server.url + API, TOKEN, server.url)


@pytest.mark.soak  # pip downloads the build backend
def test_the_wheel_has_the_client(tmp_path):
    pip("wheel", "--no-deps", "--wheel-dir", str(tmp_path), str(ROOT))
    [wheel] = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        assert archive.read("calliope/web/client.js") == client_source()
