"""Chromium runs the manual's page behind the manual's nginx configuration, while the node is killed and restarted."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import trustme
from anyio.from_thread import start_blocking_portal

from calliope import UntypedEvent
from replication import Node
from tests.acceptance.browser import expect, opened_page
from tests.helpers.asgi_server import WAITING_SECONDS
from tests.helpers.nginx import nginx_with
from tests.helpers.ports import reserved_port

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

DOCS = Path(__file__).parents[2] / "docs"
MANUAL = (DOCS / "replicas/browsers-and-tokens.md").read_text(encoding="utf-8")
TOKEN = "0123456789abcdef0123456789abcdef"

OPEN_MORE_FEEDS = """async (token) => {
  const { connect } = await import("/calliope/client.js");
  const node = connect("/calliope", { token });
  window.openFeeds = 0;
  for (let count = 0; count < 8; count++) node.followEvents({ stream: "chat" }).next().then(() => openFeeds++);
}"""


def block_of(language: str) -> str:
    return re.search(rf"^```{language}[^\n]*\n(.*?)^```", MANUAL, re.DOTALL | re.MULTILINE)[1]


@contextmanager
def site_in(folder: Path, node_port: int):
    """Yield the URL of the manual's site. Only the ports and the paths of its configuration differ."""
    (folder / "index.html").write_text(block_of("html"), encoding="utf-8")
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(folder / "site.pem")
    with reserved_port() as port:
        server = block_of("nginx").replace("/srv/chat", str(folder)).replace("7400", str(node_port))
        server = re.sub(r"/etc/ssl/[^;]*", str(folder / "site.pem"), server)
        with nginx_with(server.replace("listen 443", f"listen 127.0.0.1:{port}")):
            yield f"https://127.0.0.1:{port}"


@contextmanager
def node_in(folder: Path, port: int):
    """Run the manual's command during the block, and kill it afterwards."""
    (folder / "token").write_text(TOKEN)
    options = re.search(r"^\$ calliope (node .*)", block_of("console"), re.MULTILINE)[1].split()
    command = [sys.executable, "-m", "replication.cli", *options, f"--http=127.0.0.1:{port}", "--listen=127.0.0.1:0"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert any("HTTP at" in line for line in process.stdout)
            yield
        finally:
            process.kill()


async def texts_after_saying(folder: Path, *texts: str) -> list[str]:
    async with Node.open(folder / "chat.db", replica_id="server") as node:
        chat = node.journal.replicated_event_stream(
            "chat", UntypedEvent, replica_id=node.replica_id, follows="observed"
        )
        for text in texts:
            await chat.persist(UntypedEvent("Said", {"text": text}))
        return [record.data.data["text"] for record in await chat.records().run_collect()]


def say(page, text: str) -> None:
    page.fill("input", text)
    page.press("input", "Enter")


def test_the_page_of_the_manual_shows_what_the_journal_has_after_a_restart(tmp_path):
    said = ["hello", "<b>text</b> 🙂", "while the page was cut off", "while the node was down", "afterwards"]
    with (
        start_blocking_portal() as portal,
        reserved_port() as node_port,
        site_in(tmp_path, node_port) as url,
        opened_page("about:blank", WAITING_SECONDS, ignore_https_errors=True) as page,
    ):
        page.on("dialog", lambda dialog: dialog.accept(TOKEN))
        messages, banner = page.locator("li"), page.locator("#offline")
        with node_in(tmp_path, node_port):
            page.goto(url)
            expect(banner).to_be_hidden()
            say(page, said[0])
            expect(messages).to_have_text(said[:1])
            page.evaluate(OPEN_MORE_FEEDS, TOKEN)
            page.wait_for_function("openFeeds === 8")  # over HTTP/1.1, six would block the site
            say(page, said[1])
            expect(messages).to_have_text(said[:2])
        expect(banner).to_be_visible()
        portal.call(texts_after_saying, tmp_path, said[2])
        with page.expect_response(lambda response: (response.request.method, response.status) == ("POST", 502)):
            say(page, said[3])
        with node_in(tmp_path, node_port):
            expect(messages).to_have_text(said[:4])
            say(page, said[4])
            expect(messages).to_have_text(said)
            expect(banner).to_be_hidden()
        assert messages.all_text_contents() == portal.call(texts_after_saying, tmp_path)


def test_every_nginx_configuration_of_the_manual_speaks_http2():
    pages = [page.read_text(encoding="utf-8") for page in DOCS.rglob("*.md")]
    blocks = [block for page in pages for block in re.findall(r"```nginx\n(.*?)```", page, re.DOTALL)]
    assert blocks
    assert [block for block in blocks if "listen 443 ssl http2;" not in block] == []
