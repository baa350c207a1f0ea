"""The official y-websocket client under Node, and two browsers in `examples/notes`."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import anyio
import pytest

from calliope import Journal
from calliope.web.documents import Documents
from tests.acceptance.browser import expect, opened_page
from tests.helpers.asgi_server import ROOT, uvicorn
from tests.helpers.ports import reserved_port
from tests.integration.documents.editors import text_of

PATIENCE_SECONDS = 120.0

NOTES = ROOT / "examples/notes"

WATCH = """() => {
  window.seen = new Set();
  const { set, get } = Object.getOwnPropertyDescriptor(HTMLTextAreaElement.prototype, "value");
  Object.defineProperty(document.querySelector("textarea"), "value", {
    get, set(text) { for (const letter of text) seen.add(letter); set.call(this, text); },
  });
}"""


def official_clients(folder: Path, *urls: str) -> list[str]:
    bundle = Path(shutil.copy(NOTES / "yjs.min.js", folder / "yjs.mjs"))
    script = Path(__file__).with_name("official_client.mjs")
    command = [
        "node",
        "--experimental-websocket",
        script,
        bundle.as_uri(),
        *[url.replace("http", "ws") for url in urls],
    ]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert result.returncode == 0, result.stderr
    return result.stdout.splitlines()


EXPECTED = ["offline before 😀 online = offline before 😀 online", "300022,8 true", "4413 true"]


def test_the_official_client_works_with_calliope_node(tmp_path):
    command = [sys.executable, "-c", "from replication.cli import main; main()", "node", "--http", "127.0.0.1:0"]
    command += ["--no-http-token", "--data", tmp_path / "a.db"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT) as node:
        try:
            url = re.search(r"HTTP at (\S+)", node.stdout.readline())[1] + "/documents"
            assert official_clients(tmp_path, url, url) == EXPECTED
        finally:
            node.terminate()
    assert node.returncode == 0


@pytest.mark.soak
def test_the_official_client_works_with_two_workers(tmp_path):
    environment = {"NOTES_JOURNAL": str(tmp_path / "notes.db")}
    with (
        uvicorn("examples.notes.service:app", "--ws-max-size", "50000000", environment=environment) as first,
        uvicorn("examples.notes.service:app", environment=environment) as second,
    ):
        assert official_clients(tmp_path, f"{first.url}/notes", f"{second.url}/notes") == EXPECTED
        first.stop()
        assert "Traceback" not in first.log + second.log


def test_two_browsers_type_on_two_workers_while_one_is_killed(tmp_path):
    """Every letter is unique. Stopping the other worker decides which one accepts a connection."""
    letters = ([chr(0x4E00 + number) for number in range(60)], [chr(0x5E00 + number) for number in range(60)])
    with uvicorn("examples.notes.service:app", workers=2, environment={"NOTES_JOURNAL": f"{tmp_path}/n.db"}) as server:
        first, second = server.workers
        with opened_page("about:blank", PATIENCE_SECONDS) as ada:
            bob, leaving = (ada.context.browser.new_page() for _ in range(2))  # each has a profile of its own
            asked = []
            for page, other in ((ada, second), (leaving, first), (bob, first)):
                page.on("request", lambda request: asked.append(request.url))
                os.kill(other, signal.SIGSTOP)
                page.goto(server.url)
                expect(page.locator("#status")).to_have_text("connected")
                os.kill(other, signal.SIGCONT)
                page.evaluate(WATCH)
                page.locator("textarea").focus()
            expect(bob.locator("#people")).to_have_text("a guest, a guest, a guest")

            for number, pair in enumerate(zip(*letters, strict=True)):
                for page, letter in zip((ada, bob), pair, strict=True):
                    page.keyboard.insert_text(letter)
                if number == 30:
                    leaving.keyboard.insert_text("Z")
                    ada.wait_for_function("seen.has('Z')")
                    leaving.close()
                    os.kill(second, signal.SIGKILL)
                    seen, stored = ada.evaluate("[...seen]"), urlopen(f"{server.url}/plan.txt").read().decode()
                    assert set(seen) - set(letters[0]) <= set(stored)

            for page in (ada, bob):
                page.wait_for_function("document.querySelector('textarea').value.length === 121")
            text = ada.locator("textarea").input_value()
            assert bob.locator("textarea").input_value() == text == urlopen(f"{server.url}/plan.txt").read().decode()
            for typed in letters:
                assert [letter for letter in text if letter in typed] == typed
            assert all(url.startswith((server.url, "data:")) for url in asked)
            ada.close()  # its console would report the next attempt to connect
            server.stop()  # with an open editor


@pytest.mark.soak
def test_two_browsers_type_through_an_expired_token_a_restart_and_an_offline_spell(tmp_path):
    application, token, typed = "tests.integration.documents.token_service:app", tmp_path / "token", []
    environment = {"NOTES_JOURNAL": str(tmp_path / "n.db"), "NOTES_TOKEN": str(token)}

    def type_on():
        for page in pages * 10:
            typed.append(chr(0x4E00 + len(typed)))
            page.keyboard.insert_text(typed[-1])

    def agree():
        for page in pages:
            page.wait_for_function(f"document.querySelector('textarea').value.length === {len(typed)}")
            expect(page.locator("#status")).to_have_text("connected")

    async def stored():
        async with Journal.open(tmp_path / "n.db") as journal:
            return await text_of(Documents(journal), "public/plan")

    token.write_text("first")
    with opened_page("about:blank", PATIENCE_SECONDS) as blank, reserved_port() as port:
        ada, bob = pages = [blank.context.browser.new_page() for _ in range(2)]
        with uvicorn(application, environment=environment, port=port) as server:
            for page in pages:
                page.set_default_timeout(PATIENCE_SECONDS * 1000)
                page.goto(server.url)
                page.locator("textarea").focus()
            type_on()
            agree()

            bob.route("**/token", lambda route: route.abort())  # so this page reconnects with the expired token
            token.write_text("second")
            type_on()
            expect(bob.locator("#status")).to_contain_text("not saved yet: the token or session has expired")
            type_on()
            bob.unroute("**/token")
            agree()
            type_on()
        expect(ada.locator("#status")).to_contain_text("not saved yet")
        ada.context.set_offline(True)
        token.write_text("third")
        type_on()
        with uvicorn(application, environment=environment, port=port):
            expect(bob.locator("#status")).to_have_text("connected")
            type_on()
            expect(ada.locator("#status")).to_contain_text("not saved yet")
            ada.context.set_offline(False)
            agree()
        first, second = [page.locator("textarea").input_value() for page in pages]
    assert first == second == anyio.run(stored)
    assert sorted(first) == typed


def test_the_example_has_fewer_than_200_lines():
    files = [*NOTES.glob("*.py"), NOTES / "index.html"]
    assert sum(len(file.read_text().splitlines()) for file in files) < 200
