"""`calliope node` and `calliope ui` with rights, behind a real nginx, and in a real browser."""

import json
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import anyio
import pytest
import trustme
from aiohttp import web

from replication import Node
from replication.http_api.server import application
from tests.acceptance import browser
from tests.acceptance.browser import expect, opened_page
from tests.helpers.nginx import nginx

PATIENCE_SECONDS = 60.0

WRITER, READER = "writer-0123456789abcdef", "reader-0123456789abcdef"

ROOT = Path(__file__).parents[3]

WRITE = """async ([api, token, name]) => {
  const headers = { Authorization: `Bearer ${token}` };
  const body = JSON.stringify({ type: "GCounter", method: "increment" });
  await fetch(`${api}/key?name=${name}`, { method: "POST", headers, body });
  const answer = await fetch(`${api}/key?name=${name}`, { headers });
  return [(await answer.json()).value, answer.headers.has("ETag")];
}"""

FOLLOW = """async ([api, token, usesCookie]) => {
  const answer = await fetch(`${api}/ticket`, { method: "POST", headers: { Authorization: `Bearer ${token}` } });
  const { ticket } = await answer.json();
  const source = new EventSource(`${api}/feed?after=now${usesCookie ? "" : `&ticket=${ticket}`}`);
  window.seen = [];
  source.onmessage = (message) => seen.push(JSON.parse(message.data).stream_id);
  source.addEventListener("failure", () => seen.push("failure"));
  await new Promise((resolve, reject) => Object.assign(source, { onopen: resolve, onerror: reject }));
}"""


@contextmanager
def command(folder, *arguments):
    """Run a command with a token that writes and one that reads the prefix "shop/"; yield it and its URL."""
    (folder / "rights").write_text(f"write {WRITER}\nread {READER} shop/\n")
    launcher = f"import sys; sys.path.insert(0, {str(ROOT)!r}); from replication.cli import main; main()"
    line = [sys.executable, "-c", launcher, *arguments, "--http", "127.0.0.1:0", "--http-rights-file", "rights"]
    with subprocess.Popen(line, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process, re.search("http://[0-9.:]+", process.stdout.readline())[0]
        finally:
            process.kill()


@contextmanager
def opened(url, token=WRITER, body=None, **headers):
    parts = urlsplit(url)
    with closing(HTTPConnection(parts.netloc, timeout=PATIENCE_SECONDS)) as connection:
        method, sent = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, f"{parts.path}?{parts.query}", sent, {"Authorization": f"Bearer {token}", **headers})
        with connection.getresponse() as response:
            yield response


def ask(url, token=WRITER, body=None, **headers):
    with opened(url, token, body, **headers) as response:
        return response.status, json.load(response)


def append(url, *streams):
    for stream in streams:
        assert ask(f"{url}/stream/events?name={stream}", body={"type": "Paid"})[0] == 200


def withdraw_reader(folder, process):
    (folder / "rights").write_text(f"write {WRITER}\n")
    process.send_signal(signal.SIGHUP)


def test_a_node_works_behind_nginx_under_a_path_with_shared_connections(tmp_path):
    with command(tmp_path, "node", "--data", "node.db") as (process, url):
        with nginx(url, path="/a/b", shares_connections=True) as public:
            for item in ("bread", "milk"):
                ask(f"{public}/keys/list", body={"type": "RGA", "method": "append", "arguments": [item]})
            ask(f"{public}/keys/list")
            ask(f"{public}/keys/list", body={"type": "RGA", "method": "insert", "arguments": [0, "insulin"]})
            assert ask(f"{public}/keys/list", body={"type": "RGA", "method": "delete", "arguments": [0]})[0] == 409
        with nginx(url, path="/a/b") as public, opened(f"{public}/feed", READER) as feed:
            append(public, "secret", "shop/1")
            lines = (json.loads(line) for line in feed if line.strip())
            assert next(lines)["stream_id"] == "shop/1"
            withdraw_reader(tmp_path, process)
            assert ["withdrawn" in line["error"] for line in lines] == [True]
            assert "/stream/events?name=" in ask(f"{public}/streams/shop%2F1/events")[1]["error"]
        with nginx(url, path="/a/b", lines=f"if ($request_uri ~ ^/a/b(/.*)) {{ proxy_pass {url}$1; }}") as public:
            assert ask(f"{public}/streams/shop%2F1/events?limit=1")[1]["next"].startswith("1-")  # as the manual advises


def test_the_api_works_on_a_unix_socket_behind_nginx():
    async def main(path):
        async with Node.open("memory://", replica_id="berlin") as node:
            runner = web.AppRunner(application(node, WRITER.encode()))
            await runner.setup()
            try:
                await web.UnixSite(runner, path).start()
                with nginx(f"unix:{path}", path="/a", shares_connections=True) as public:
                    await anyio.to_thread.run_sync(append, public, "orders")
                    return await anyio.to_thread.run_sync(ask, f"{public}/streams")
            finally:
                await runner.cleanup()

    with tempfile.TemporaryDirectory() as folder:  # the path of a socket must be short
        status, found = anyio.run(main, f"{folder}/api")
    assert (status, found["streams"][0]["stream_id"]) == (200, "orders")


def test_the_page_of_a_journal_takes_rights_origins_and_a_function(tmp_path):
    with command(tmp_path, "node", "--data", "node.db") as (_, url):
        append(url, "secret", "shop/1")
    (tmp_path / "users.py").write_text(
        "from replication.http_api.server import Rights\n"
        "def rights(request): return Rights('read', 'sec') if request.token == 'ana' else None\n"
    )
    options = ("--http-access", "users:rights", "--http-origin", "https://app.example.org")
    with command(tmp_path, "ui", "node.db", *options) as (process, url):
        for token, stream in ((READER, "shop/1"), ("ana", "secret")):
            _, found = ask(f"{url}/ui/data/streams", token, Origin="https://app.example.org")
            assert [each["stream_id"] for each in found["streams"]] == [stream]
        withdraw_reader(tmp_path, process)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while ask(f"{url}/ui/data/streams", READER)[0] != 401:
            assert time.monotonic() < deadline
        assert ask(f"{url}/ui/data/streams")[0] == 200


@pytest.mark.soak
@pytest.mark.parametrize("has_tls", [True, False])
def test_a_browser_uses_the_page_the_api_and_feeds_through_nginx(tmp_path, monkeypatch, has_tls):
    # Over plain HTTP to a name other than localhost, browsers send no Sec-Fetch-Site.
    rules = ("--host-resolver-rules=MAP shop.test 127.0.0.1", "--no-proxy-server")
    monkeypatch.setattr(browser, "FLAGS", (*browser.FLAGS, *rules))
    with (
        command(tmp_path, "node", "--data", "node.db") as (process, url),
        nginx(url, path="/a/b", authority=trustme.CA() if has_tls else None) as proxy,
    ):
        public = proxy.replace("127.0.0.1", "shop.test")
        append(url, "secret", "shop/1")
        with opened_page(f"{public}/ui/", PATIENCE_SECONDS, ignore_https_errors=True) as page:
            page.get_by_label("Token").fill(READER)
            page.keyboard.press("Enter")
            expect(page.locator("tbody tr")).to_have_text([re.compile("shop/1")])
            expect(page.locator("nav a")).to_have_text(["Events", "Streams", "Records and keys", "Replicas"])
            assert page.evaluate(WRITE, [public, WRITER, "shop/visits"]) == [1, True]
            assert page.evaluate(WRITE, [public, READER, "shop/visits"]) == [1, True]
            page.get_by_role("link", name="Replicas").click()
            expect(page.locator("tbody tr")).to_have_text([re.compile("shop/visits")])
            expect(page.get_by_role("alert")).to_have_count(0)

            page.evaluate(FOLLOW, [public, READER, True])
            (cookie,) = page.context.cookies()
            assert (cookie["path"], cookie["httpOnly"], cookie["secure"]) == ("/a/b", True, has_tls)
            append(url, "secret", "shop/2")
            page.wait_for_function("() => seen.length > 0")
            withdraw_reader(tmp_path, process)
            page.wait_for_function("() => seen.length > 1")
            assert page.evaluate("seen") == ["shop/2", "failure"]


@pytest.mark.soak
def test_a_browser_lets_only_a_listed_origin_use_the_api(tmp_path):
    blank = 'location ~ . { default_type text/html; return 200 "<title>an application</title>"; }'
    with (
        socket.create_server(("127.0.0.1", 0)) as unused,
        nginx(f"http://127.0.0.1:{unused.getsockname()[1]}", lines=blank) as other,
    ):
        listed = other.replace("127.0.0.1", "localhost")
        with (
            command(tmp_path, "node", "--data", "node.db", "--http-origin", listed) as (_, url),
            nginx(url, path="/calliope") as api,
            opened_page(f"{listed}/blank", PATIENCE_SECONDS) as page,
        ):
            assert page.evaluate(WRITE, [api, WRITER, "visits"]) == [1, True]
            page.evaluate(FOLLOW, [api, READER, False])
            append(url, "secret", "shop/1")
            page.wait_for_function("() => seen.length > 0")
            assert page.evaluate("seen") == ["shop/1"]

            stranger = page.context.browser.new_page()  # its console reports the refusal
            stranger.goto(f"{other}/blank")
            with pytest.raises(Exception, match="Failed to fetch"):
                stranger.evaluate(WRITE, [api, WRITER, "visits"])
            assert ask(f"{url}/keys/visits")[1]["value"] == 1
