"""The web page at `/ui` beside a running program: on each store, behind a proxy, and with an impatient user."""

import re
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import anyio
import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal

from calliope import Journal, UntypedEvent
from calliope.domain import Every, Projection, Scheduler, SqlView
from calliope.domain.processes.events import DeadlineSet
from calliope.domain.reacting.carried import Carried
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import Access, Rights, Token, serving_journal
from tests.acceptance.browser import expect, opened_page, select, selected_text
from tests.helpers import nats
from tests.helpers.nginx import nginx
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.commands.machines import Machine, Service

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0

READER, MANAGER = "unguessable-reader-0123456789", "unguessable-manager-0123456789"

UUID = "0b0c7f5e-3d0a-5c41-8f6e-5a1d92c4e7b3"


@dataclass(frozen=True)
class Ordered:
    product: str


@dataclass
class Shop:
    """A program with a view and a job, and the URL of its page."""

    journal: Journal
    loop: BlockingPortal
    url: str

    def persist(self, stream_id: str, type_name: str) -> None:
        self.loop.call(self.journal.event_stream(stream_id, UntypedEvent).persist, UntypedEvent(type_name, {}))


@asynccontextmanager
async def _running(location: str, folder: Path) -> AsyncIterator[tuple[Journal, str]]:
    async def send(run: Any) -> None:
        pass

    async with Journal.open(location) as journal:
        await journal.event_stream("order-1", Ordered).persist(Ordered("lamp"))
        deadline = DeadlineSet("id", "payment", datetime(2030, 1, 1, tzinfo=UTC), Carried("Overdue", 1, {}))
        process = journal.event_stream(f"calliope:process:pay:{UUID}", DeadlineSet)
        await process.persist(deadline, metadata={"process": "pay"})
        scheduler = Scheduler(journal, "office", {"send": send})
        await scheduler.schedule("report", "send", Every(timedelta(days=1)))
        async with SqlView(folder / "view.db", "CREATE TABLE sales (product TEXT)") as view:
            sales = Projection("sales", journal, view)
            sales.on(Ordered)(lambda record, rows: rows.write("INSERT INTO sales VALUES (:p)", p=record.data.product))
            access = Access(Token(READER.encode(), Rights("read")), Token(MANAGER.encode(), Rights("manage")))
            page = serving_journal(journal, "127.0.0.1:0", access, page=PageSettings(allow_changes=True))
            async with sales.running(), scheduler.running(), page as url:
                yield journal, url


@contextmanager
def shop_at(location: str, folder: Path) -> Iterator[Shop]:
    with start_blocking_portal() as loop, loop.wrap_async_context_manager(_running(location, folder)) as running:
        yield Shop(running[0], loop, running[1])


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    machine = Machine(tmp_path)
    yield machine
    machine.end()


def go_to(page: Any, view: str) -> None:
    page.locator("nav").get_by_role("link", name=view).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(view)


def search(page: Any, label: str, text: str) -> None:
    """Search by one field, and wait for the answer. The text must differ from that of the last search."""
    for field in page.locator("form input:not([type=checkbox])").all():
        field.fill("")
    page.get_by_label(label).fill(text)
    with page.expect_response(re.compile("/ui/data/(events|streams|process-list)")):
        page.get_by_role("button", name="Search").click()


@pytest.mark.parametrize("place", ["sqlite", "postgres", "nats", "proxy"])
def test_a_user_searches_runs_a_job_and_rebuilds_a_view(place, tmp_path, request):
    with ExitStack() as stack:
        location = str(tmp_path / "shop.db")
        if place == "postgres":
            location = url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
        elif place == "nats":
            location = nats.url_of_journal(stack.enter_context(nats.server()), nats.new_journal())
        shop = stack.enter_context(shop_at(location, tmp_path))
        shop.persist(f"order-{UUID}", "shop.order-placed")
        url = shop.url
        if place == "proxy":
            lines = "gzip on; gzip_types *; gzip_min_length 1;"
            url = stack.enter_context(nginx(url, path="/shop", lines=lines))
        page = stack.enter_context(opened_page(f"{url}/#token={READER}", PATIENCE_SECONDS))
        expect(page.get_by_role("row", name="sales")).to_contain_text("Running")
        _search_by_parts(page)
        _run_job_with_another_token(page)
        go_to(page, "Workers")
        page.once("dialog", lambda question: question.accept())
        page.get_by_role("button", name="Rebuild").click()
        expect(page.get_by_role("status")).to_contain_text("The rebuild of sales has finished.")
        expect(page.get_by_role("row", name="sales")).to_contain_text("Rebuilt")
        expect(page.get_by_role("alert")).to_have_count(0)


def _search_by_parts(page: Any) -> None:
    go_to(page, "Events")
    streams = page.locator("td[data-name=Stream]")
    for label, text, found in (
        ("Stream begins with", UUID, [f"order-{UUID}"]),
        ("Stream begins with", "order-1 ", ["order-1"]),
        ("Type", "order-placed", [f"order-{UUID}"]),
        ("Until", "20300-01-01T08:00", [f"order-{UUID}", "order-1"]),
        ("From", "20300-01-01T08:00", []),
        ("From", "0030-01-01T08:00", [f"order-{UUID}", "order-1"]),
    ):
        search(page, label, text)
        expect(streams).to_have_text(found)
        expect(page.get_by_role("alert")).to_have_count(0)
    search(page, "Tag", "x" * 2000)
    expect(page.get_by_role("alert")).to_contain_text("tag")
    expect(streams.first).to_be_hidden()
    expect(page.get_by_label("Tag")).to_be_visible()  # so the user can correct it
    go_to(page, "Streams")
    search(page, "Id begins with", f" {UUID}")
    expect(streams).to_have_text([f"order-{UUID}"])
    go_to(page, "Processes")
    for text, count in (("order-2", 0), (f"order-{UUID} ", 1)):
        search(page, "Id contains", text)
        expect(page.locator("td[data-name=Process]")).to_have_count(count)


def _run_job_with_another_token(page: Any) -> None:
    go_to(page, "Jobs")
    expect(page.get_by_role("button", name="Run now")).to_have_count(0)
    page.get_by_role("link", name="Change token").click()
    page.get_by_label("Token").fill(MANAGER)
    page.get_by_role("button", name="Open").click()
    requests = []
    page.on("request", lambda request: requests.append(request.method))
    page.get_by_role("button", name="Run now").dblclick()
    expect(page.locator("td[data-name=Succeeded]")).to_have_text(["1"])
    expect(page.get_by_role("button", name="Run now")).to_be_enabled()
    assert requests.count("POST") == 1


def test_updates_wait_for_a_selection_and_for_a_click(tmp_path):
    with (
        shop_at("memory://", tmp_path) as shop,
        opened_page(f"{shop.url}/ui#token={READER}", PATIENCE_SECONDS) as page,
    ):
        go_to(page, "Events")
        streams, status = page.locator("td[data-name=Stream]"), page.get_by_role("status")
        select(streams.get_by_role("link"))
        shop.persist("order-2", "Noted")
        expect(status).to_contain_text("not updated while text is selected")
        assert selected_text(page) == "order-1"
        page.evaluate("getSelection().empty()")
        expect(streams).to_have_text(["order-2", "order-1"])
        expect(status).to_have_text("")

        streams.get_by_role("link").first.hover()
        page.mouse.down()
        with page.expect_response("**/ui/data/events?*") as answer:
            shop.persist("order-3", "Noted")
        answer.value.finished()
        page.evaluate("new Promise(requestAnimationFrame)")
        page.mouse.up()
        expect(page.get_by_role("heading", level=1)).to_have_text("order-2")


def test_the_page_says_that_it_is_out_of_date_while_its_server_hangs_or_is_gone(machine):
    async def create():
        async with Journal.open(machine.folder / "shop.db"):
            pass

    anyio.run(create)
    command, printed = machine.page_in_terminal("ui", "shop.db", "--http", "127.0.0.1:0")
    url, token = printed.split("/ui")
    with nginx(url, path="/shop") as proxy, opened_page(f"{proxy}/ui{token}", PATIENCE_SECONDS) as page:
        expect(page.get_by_role("heading", level=1)).to_have_text("Overview")
        note = page.get_by_text("may be out of date")
        command.send_signal(signal.SIGSTOP)
        expect(note).to_be_in_viewport()
        command.send_signal(signal.SIGCONT)
        expect(note).to_have_count(0)
        command.kill()
        expect(note).to_contain_text("502")
        expect(page.get_by_role("heading", level=1)).to_have_text("Overview")


def test_the_diagram_shows_what_real_nodes_knew_of_each_other(machine):
    def started(name: str, *options: str) -> Service:
        places = "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--no-http-token"
        return Service(machine.begin("node", "--data", f"{name}.db", "--replica-id", name, *places, *options))

    def say(node: Service, replicas: int) -> None:
        said = {"type": "Said", "data": {}, "replicas": replicas, "timeout": PATIENCE_SECONDS}
        counted = {
            "type": "GCounter",
            "method": "increment",
            "arguments": [1],
            "replicas": replicas,
            "timeout": PATIENCE_SECONDS,
        }
        for path, body in (("/streams/room/events", said), ("/keys/visits", counted)):
            response = page.request.post(node.url + path, data=body, timeout=PATIENCE_SECONDS * 1000)
            assert response.ok, response.text()

    def labels() -> list[str]:
        return sorted(point.get_attribute("aria-label") for point in points.all())

    one = started("one")
    two = started("two", "--peer", one.address)
    with opened_page(f"{one.url}/ui#/stream?id=room", PATIENCE_SECONDS) as page:
        points = page.get_by_role("group", name="Space-time diagram").get_by_role("link")
        for node in (one, two, one):
            say(node, 2)
        expect(points).to_have_count(3)
        assert labels() == ["Said by one, number 1", "Said by one, number 2", "Said by two, number 1"]
        expect(page.locator("line.seen")).to_have_count(2)
        expect(page.locator("main")).to_contain_text("None of these events are concurrent.")

        two.end(signal.SIGTERM)
        say(one, 1)
        one.process.send_signal(signal.SIGSTOP)
        two = started("two")
        say(two, 1)
        one.process.send_signal(signal.SIGCONT)
        two.end(signal.SIGTERM)
        started("two", "--peer", one.address)
        expect(points).to_have_count(5)
        concurrent = [label for label in labels() if label.endswith("concurrent")]
        assert concurrent == ["Said by one, number 3, concurrent", "Said by two, number 2, concurrent"]
        page.goto(f"{one.url}/ui#/key?name=visits")
        expect(page.get_by_role("heading", level=1)).to_have_text("visits")
        expect(page.locator(".drawing text")).to_have_text(["one", "two"])
        expect(page.locator(".drawing .concurrent")).to_have_count(2)
        for _ in range(49):  # only the later one of the two concurrent changes is among the newest 50
            say(one, 1)
        page.reload()
        expect(points).to_have_count(50)
        expect(page.locator(".drawing .concurrent")).to_have_count(1)
        expect(page.locator("main")).to_contain_text("Some older changes of one are concurrent too")
