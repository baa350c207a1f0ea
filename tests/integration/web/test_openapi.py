"""The OpenAPI document describes real answers, and the clients that are generated from it run."""

import json
import shutil
import sys
from functools import partial
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import anyio
import jsonschema
import pytest

from replication import Node
from replication.core.snapshots.progress import SnapshotProgress
from replication.http_api.server import Tokens, serving
from tests.helpers.nginx import nginx
from tests.unit.replication.homes.box_office import projection
from tests.unit.replication.http_api.http_nodes import two_apis
from tests.unit.replication.http_api.responses import next_element

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TOKEN = "unguessable-0123456789"

PAID = {"type": "Paid", "data": {"amount": 30}, "tags": ["vip"], "metadata": {"by": "ana"}}
ADD = {"type": "ORSet", "method": "add", "arguments": ["pump"]}

# The method, the path with its query, the status, and the body.
REQUESTS = [
    *(("GET", path, 200, None) for path in ("/", "/openapi.json", "/health", "/metrics", "/erasures", "/members")),
    *(("POST", path, 200, ADD) for path in ("/keys/{key}", "/key?name=k")),
    *(("POST", path, 200, PAID | {"observed": {}}) for path in ("/streams/{stream}/events", "/stream/events?name=s")),
    ("POST", "/stream/events?name=plain", 200, PAID | {"kind": "plain"}),
    *(("GET", path, 200, None) for path in ("/keys", "/keys?limit=1", "/keys/{key}", "/key?name=k", "/streams")),
    *(("GET", path, 200, None) for path in ("/streams/{stream}/events", "/stream/events?name=s", "/events?limit=1")),
    *(("GET", path, 200, None) for path in ("/keys/{key}/feed", "/key/feed?name=no&end_of_present=true", "/feed")),
    *(("GET", path, 200, None) for path in ("/updates?observed=true", "/streams/{stream}/feed", "/stream/feed?name=s")),
    ("GET", "/feed?start_event=true", 200, None),
    ("POST", "/key?name=k", 409, {"type": "GCounter", "method": "increment"}),
    ("POST", "/key?name=stock", 409, {"type": "BoundedCounter", "method": "decrement", "arguments": [1]}),
    ("POST", "/key?name=k", 504, ADD | {"replicas": 3, "timeout": 0.01}),
    ("POST", "/stream/events?name=s", 409, PAID | {"expected_version": 0}),
    ("POST", "/stream/events?name=s", 409, PAID | {"kind": "plain"}),
    ("POST", "/stream/events?name=s", 409, PAID | {"observed": {"oslo": 1}}),
    ("GET", "/key?name=missing", 404, None),
    ("POST", "/peers", 400, None),
    *(("DELETE", path, 200, None) for path in ("/keys/{key}", "/key?name=k", "/ticket")),
    ("POST", "/ticket", 200, None),
    *((method, "/peers?address=oslo", 200, None) for method in ("POST", "DELETE")),
]


async def test_every_route_answers_as_the_document_says(monkeypatch):
    async def check(method, url, status, body=None):
        path = url.partition("?")[0]
        operation = document["paths"][path][method.lower()]
        unchecked.discard((method.lower(), path))
        asked = url.format(key="k", stream="s", replica="lisbon")
        async with berlin.client.request(method, asked, json=body) as response:
            assert response.status == status, (url, await response.text())
            media = response.content_type
            read = {"application/x-ndjson": lambda: next_element(response), "text/plain": response.text}
            content = await read.get(media, response.json)()
        schema = operation["responses"]["200" if status == 200 else "default"]["content"][media]["schema"]
        assert schema, url
        jsonschema.Draft202012Validator(schema | {"components": document["components"]}).validate(content)

    async with two_apis() as (berlin, _):
        await berlin.do("both", "GCounter", "increment", replicas=2, timeout=60)
        document = await berlin.get("/openapi.json")
        for schema in document["components"]["schemas"].values():
            jsonschema.Draft202012Validator.check_schema(schema)
            schema["additionalProperties"] = False  # a field that the document lacks fails too
        unchecked = {(method, path) for path, operations in document["paths"].items() for method in operations}
        for request in REQUESTS:
            await check(*request)
        await projection(berlin.node.journal, [], home="berlin").catch_up()
        await check("GET", "/homes", 200)
        await check("GET", "/held?timeout=60", 200)
        await check("POST", "/take-over", 200, {"follower": "projection:mails", "resume": True})
        await check("DELETE", "/members/{replica}", 200)
        monkeypatch.setattr(Node, "snapshot_progress", SnapshotProgress("keys", "lisbon", 100, "k", 50))
        for reason, status in (("", 200), ("it is catching up", 503)):
            monkeypatch.setattr(berlin.node, "why_not_ready", lambda reason=reason: _returning(reason))
            await check("GET", "/ready", status)
    assert unchecked == set()


async def _returning(value):
    return value


async def run_in(folder, *command):
    with anyio.fail_after(600):
        done = await anyio.run_process(command, cwd=folder, check=False)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    return done.stdout


@pytest.mark.soak
async def test_a_generated_typescript_client_runs_through_a_proxy_and_our_own_client_has_strict_types(tmp_path):
    assert shutil.which("npm"), "this test needs Node.js 26 and npm"
    folder = shutil.copytree(Path(__file__).with_name("typescript"), tmp_path / "client")
    run = partial(run_in, folder)
    await run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
    async with (
        Node.open("memory://", replica_id="berlin") as node,
        serving(node, "127.0.0.1:0", TOKEN.encode()) as url,
        aiohttp.ClientSession(headers={"Authorization": f"Bearer {TOKEN}"}) as session,
    ):
        with nginx(url, path="/calliope") as public:
            document = await (await session.get(f"{public}/openapi.json")).json()
            (folder / "openapi.json").write_text(json.dumps(document))
            await run("node_modules/.bin/openapi-typescript", "openapi.json", "-o", "api.d.ts")
            (folder / "calliope.js").write_bytes(await (await session.get(f"{public}/client.js")).read())
            options = ["--strict", "--checkJs", "--target", "es2022", "--module", "nodenext", "--outDir", "built"]
            await run("node_modules/.bin/tsc", *options, "client.ts", "page.ts")
            server = urljoin(f"{public}/openapi.json", document["servers"][0]["url"])
            printed = await run("node", "built/client.js", server, TOKEN)
    assert json.loads(printed) == {
        "visits": 2,
        "sequenceNumber": 1,
        "conflict": [409, 1],
        "by": ["ana"],
        "members": ["berlin"],
        "followed": {"amount": 30},
    }


GENERATED_CLIENT_PROGRAM = """
import sys
from generated import Client
from generated.api.default import append_event, show_key, update_key
from generated.models import EventRequest, OperationRequest

with Client(sys.argv[1], httpx_args={"trust_env": False}) as client:
    update_key.sync("a/{b}", client=client, body=OperationRequest("GCounter", "increment", arguments=[2]))
    for _attempt in range(2):
        paid = append_event.sync("orders", client=client, body=EventRequest("Paid"), idempotency_key="pay-17")
    print(show_key.sync("a/{b}", client=client).value, paid.sequence_number)
"""


@pytest.mark.soak
async def test_a_generated_python_client_has_a_function_for_every_route_and_runs(tmp_path):
    async with (
        Node.open("memory://", replica_id="berlin") as node,
        serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        aiohttp.ClientSession() as session,
    ):
        document = await (await session.get(f"{url}/openapi.json")).json()
        (tmp_path / "openapi.json").write_text(json.dumps(document))
        (tmp_path / "config.json").write_text('{"post_hooks": []}')  # they would only format the code
        options = ["--path=openapi.json", "--config=config.json", "--meta=none", "--output-path=generated"]
        await run_in(tmp_path, sys.executable, "-m", "openapi_python_client", "generate", *options)
        printed = await run_in(tmp_path, sys.executable, "-c", GENERATED_CLIENT_PROGRAM, url)
    operations = {each["operationId"] for path in document["paths"].values() for each in path.values()}
    assert {file.stem for file in tmp_path.glob("generated/api/default/[a-z]*.py")} == operations
    assert printed.split() == [b"2", b"1"]
