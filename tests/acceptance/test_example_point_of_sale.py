"""`examples/point_of_sale`: its page in a real browser with two workers, and its command."""

import json
import os
import re
import signal
import subprocess
import sys
from urllib.request import urlopen

import pytest
from anyio.from_thread import start_blocking_portal

from examples.point_of_sale.__main__ import set_up
from examples.point_of_sale.books import keep_books
from examples.point_of_sale.shop import SPACE
from examples.point_of_sale.till import opened_till
from replication.spaces import Hub
from tests.acceptance.browser import expect, opened_page, select, selected_text
from tests.helpers.asgi_server import ROOT, Server, uvicorn

pytestmark = pytest.mark.soak

LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {"plain": {"format": "%(levelname)s %(message)s"}},
    "handlers": {"all": {"class": "logging.StreamHandler", "formatter": "plain"}},
    "root": {"level": "INFO", "handlers": ["all"]},
}


def test_the_page_follows_an_offline_till_and_outlives_the_worker_of_the_node(tmp_path, caplog, expected_warnings):
    (tmp_path / "log.json").write_text(json.dumps(LOGGING))
    office = "examples.point_of_sale.office:app", f"--log-config={tmp_path / 'log.json'}"
    with (
        start_blocking_portal() as loop,
        loop.wrap_async_context_manager(Hub.open(tmp_path / "hub", listen="127.0.0.1:0", running=keep_books)) as hub,
        uvicorn(*office, workers=2, environment=loop.call(set_up, hub, tmp_path)) as server,
        loop.wrap_async_context_manager(
            opened_till(tmp_path, "terrace", loop.call(hub.registry.add_device, SPACE, "terrace"), hub.address)
        ) as (node, shop),
        opened_page(server.url, 120) as page,
    ):
        total, names = page.locator("#total"), page.locator("#products td:first-child")
        loop.call(node.sync)
        loop.call(node.remove_peer, hub.address)
        loop.call(shop.sell, node, "101")
        expect(page.get_by_role("status")).to_contain_text("Synced")
        expect(total).to_have_text("€0.00")
        loop.call(node.add_peer, hub.address)
        expect(total).to_have_text("€3.20")

        os.kill(int(re.search(r"process (\d+) serves", server.log)[1]), signal.SIGKILL)
        loop.call(shop.sell, node, "201")
        expect(total).to_have_text("€6.70")
        with loop.wrap_async_context_manager(hub.space(SPACE)) as space:
            query, booked = "SELECT till, cents FROM bookings", [("terrace", 320), ("terrace", 350)]
            server.wait_until(lambda: loop.call(space.state.fetch, query) == booked)
        deliveries = []
        page.on("request", lambda request: deliveries.append(request.url) if request.method == "POST" else None)
        page.get_by_role("button", name="Restock Éclair").dblclick()
        expect(page.get_by_role("row", name="Éclair")).to_contain_text("209")
        assert len(deliveries) == 1
        select(names.first)
        name = selected_text(page)
        loop.call(shop.sell, node, "101")
        expect(total).to_have_text("€9.90")
        assert selected_text(page) == name != ""
        page.route("**/*", lambda route: route.abort())  # the open feed does not notice this
        expect(page.get_by_role("status")).to_contain_text("Reconnecting")
        page.unroute("**/*")
        expect(page.get_by_role("status")).to_contain_text("Synced")
        for width in (1100, 340):
            page.set_viewport_size({"width": width, "height": 700})
            page.screenshot(path=tmp_path / f"{width}.png", full_page=True)
            assert page.evaluate("document.documentElement.scrollWidth") <= width
        page.get_by_role("searchbox").fill('"CREM')
        expect(names).to_have_text(["Café crème", "Crème brûlée"])
        assert not re.search("WARNING|ERROR", server.log), server.log
        assert [each.message for each in caplog.records if each.levelname in ("WARNING", "ERROR")] == []

        expected_warnings.append("this device was revoked")
        loop.call(hub.registry.revoke, SPACE, "office")
        expect(page.get_by_role("status")).to_contain_text("revoked")
        page.get_by_role("button", name="Restock Café").click()
        expect(names.first).to_have_text("Café crème (not synced)")


def test_one_command_starts_and_ends_everything_without_a_warning(tmp_path):
    command = [sys.executable, "-m", "examples.point_of_sale", "--port=0"]
    with (tmp_path / "log").open("w") as log, subprocess.Popen(command, cwd=ROOT, stderr=log) as process:
        server = Server("", process, tmp_path / "log")
        try:
            server.wait_until(lambda: server.log.count("startup complete") == 2)
            with urlopen(re.search(r"http://\S+", server.log)[0] + "/screen", timeout=120) as lines:
                assert any(
                    b"counter" in line and b"terrace" in line for _, line in zip(range(999), lines, strict=False)
                )
        finally:
            server.stop()
    assert process.returncode == 0
    assert [line for line in server.log.splitlines() if not line.startswith("INFO")] == []
