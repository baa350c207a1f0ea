"""The web page at `/ui` in a real browser, as a user who does not know the journal."""

import json
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import anyio
import pytest

from calliope import Journal
from calliope.context import caused_by
from calliope.domain import (
    AtLeastOnce,
    Decider,
    Every,
    JournalOffsets,
    Projection,
    ProjectionParkedError,
    Repository,
    Scheduler,
    Timers,
)
from calliope.domain.jobs.events import JobFailed
from calliope.domain.processes.events import DeadlineSet
from calliope.domain.projections.erasures.reports import ErasureReport, save_erasure_report
from calliope.domain.reacting.carried import Carried
from crdts import PNCounter
from replication import Node
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import Access, Rights, Token, Tokens, serving
from tests.acceptance.browser import expect, opened_page
from tests.unit.personal.people import ADA, Registered

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0

TOKEN = "unguessable-0123456789"

MORNING = datetime(2030, 1, 1, 8, tzinfo=UTC)


@dataclass(frozen=True)
class Ordered:
    product: str


@dataclass(frozen=True)
class Paid:
    amount: int


class Program:
    """A node with a projection, which stands still until it knows the price of a chair."""

    def __init__(self) -> None:
        self.prices = {"lamp": 30}
        self.url = ""
        self._ready = threading.Event()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=partial(anyio.run, self._run))

    def start(self) -> None:
        self._thread.start()
        assert self._ready.wait(PATIENCE_SECONDS)

    def stop(self) -> None:
        self._stop.set()
        self._thread.join()

    async def _run(self) -> None:
        async with Node.open("memory://", replica_id="berlin") as node:
            journal = node.journal
            await self._fill(node, journal)
            orders = Repository(journal, Decider([], lambda command, state: command, _listed), Ordered | Paid)
            sales = Projection("sales", journal, AtLeastOnce([], JournalOffsets(journal)), attempts=1)
            sales.on(Ordered)(lambda record, view: view.append(self.prices[record.data.product]))
            page = PageSettings(allow_changes=True, aggregates=[orders])
            async with sales.running(), serving(node, "127.0.0.1:0", TOKEN.encode(), page=page) as self.url:
                self._ready.set()
                await anyio.to_thread.run_sync(self._stop.wait)

    async def _fill(self, node: Node, journal: Journal) -> None:
        for number, product in enumerate(["lamp", "<b>chair</b>", "lamp"]):
            orders = journal.event_stream(f"order-{number}", Ordered | Paid)
            reply = await orders.persist(Ordered(product), tags=["vip"] if number else [])
            with caused_by(reply.records[0]):
                await orders.persist(Paid(30))
        chats = [
            journal.replicated_event_stream("chat", Paid, replica_id=replica, follows="observed")
            for replica in ("oslo", "rome")
        ]
        for chat in chats:
            await chat.persist(Paid(1))
        scheduler = Scheduler(journal, "office", {})
        await scheduler.schedule("report", "send", Every(timedelta(hours=1)))
        failed = JobFailed("report", MORNING, "OSError: no printer", 3)
        await journal.event_stream("calliope:job:office:report", JobFailed).persist(failed)
        await Timers(journal, "reminders").set("tea", at=MORNING)
        deadline = DeadlineSet("id", "<b>payment</b>", MORNING, Carried("Overdue", 1, {}))
        await journal.event_stream("calliope:process:pay:17", DeadlineSet).persist(
            deadline, metadata={"process": "pay"}
        )
        await node.replicator.update("likes", PNCounter, lambda likes: likes.increment(3))


def _listed(orders: list[Any], event: Any) -> list[Any]:
    return [*orders, event.product if isinstance(event, Ordered) else event.amount]


@pytest.fixture
def program() -> Iterator[Program]:
    program = Program()
    program.start()
    try:
        yield program
    finally:
        program.stop()


@pytest.fixture(params=["light", "dark"])
def page(program: Program, request: pytest.FixtureRequest) -> Iterator[Any]:
    """The page, after its user has entered the token."""
    with opened_page(f"{program.url}/ui", PATIENCE_SECONDS, color_scheme=request.param) as page:
        page.get_by_label("Token").fill(TOKEN)
        page.get_by_role("button", name="Open").click()
        expect(page.get_by_role("heading", name="Overview")).to_be_visible()
        page.get_by_role("link", name="Events", exact=True).click()
        expect(page.get_by_role("heading", name="Events", exact=True)).to_be_visible()
        yield page


def post(page: Any, program: Program, path: str, **body: Any) -> Any:
    """Write to the node as another program does."""
    response = page.request.post(program.url + path, data=body, headers={"Authorization": f"Bearer {TOKEN}"})
    assert response.ok, response.text()
    return response.json()


in_one_scheme = pytest.mark.parametrize("page", ["light"], indirect=True)


def test_a_user_finds_out_why_a_projection_stands_still_and_resumes_it(page, program):
    page.get_by_role("link", name="could not be handled").click()
    notice = page.get_by_role("region", name="Parked event")
    expect(notice).to_contain_text("Projection sales could not handle Ordered")
    expect(notice).to_contain_text("KeyError: '<b>chair</b>'")
    expect(page.locator("main b")).to_have_count(0)  # a user's text is text
    expect(notice.locator("pre").first).to_have_text("KeyError: '<b>chair</b>'")  # the reason comes first
    requests = []
    page.on("request", lambda request: requests.append(request.method))
    notice.get_by_role("button", name="Retry").dblclick()
    expect(notice).to_contain_text("The retry failed too.")
    assert requests.count("POST") == 1
    program.prices["<b>chair</b>"] = 80
    notice.get_by_role("button", name="Retry").click()
    expect(page.get_by_text("No event is parked.")).to_be_visible()


@in_one_scheme
def test_a_user_reaches_the_timeline_of_a_process_from_its_state_and_from_its_hidden_stream(page):
    page.get_by_role("link", name="Processes").click()
    page.locator("[data-name=Waiting] a").click()
    expect(page.get_by_role("heading", name="Waiting processes of pay")).to_be_visible()
    expect(page.get_by_role("row", name="17 pay")).to_contain_text("<b>payment</b>:")
    page.get_by_role("link", name="17", exact=True).click()
    expect(page.locator(".timeline")).to_contain_text("Set the deadline <b>payment</b>")
    expect(page.locator(".timeline time").last).to_contain_text(re.compile("2029|2030"))  # in any time zone
    page.get_by_role("link", name="Streams").click()
    expect(page.locator("td.title")).to_have_text(["chat", "order-0", "order-1", "order-2"])
    page.get_by_label("Calliope's own streams").check()
    page.get_by_role("link", name="calliope:process:pay:17").click()
    page.get_by_role("link", name="Show the timeline").click()
    expect(page.locator("dl")).to_contain_text("Waiting")


def test_a_user_searches_events_and_follows_causes_and_states(page):
    page.get_by_label("Tag").fill("vip")
    page.get_by_role("button", name="Search").click()
    expect(page.locator("tbody tr")).to_have_count(2)
    page.locator("tbody tr").last.get_by_role("link").first.click()
    expect(page.get_by_role("heading", name="Ordered")).to_be_visible()
    expect(page.locator("pre").first).to_contain_text("<b>chair</b>")
    page.locator("tbody tr").first.get_by_role("link").first.click()  # what it caused
    expect(page.get_by_role("heading", name="Paid")).to_be_visible()
    expect(page.locator(".changed").first).to_be_visible()
    expect(page.locator("dl")).to_contain_text("Ordered in order-1")


def test_a_user_sees_which_events_are_concurrent(page):
    page.get_by_role("link", name="Streams").click()
    expect(page.get_by_role("heading", name="Streams", exact=True)).to_be_visible()  # the events link to "chat" too
    page.get_by_role("link", name="chat").click()
    drawing = page.get_by_role("group", name="Space-time diagram")
    expect(drawing.get_by_role("link")).to_have_count(2)
    expect(page.locator("tbody tr").first).to_contain_text("rome")
    drawing.get_by_role("link").first.press("Enter")
    expect(page.get_by_role("link", name="Show the chosen event")).to_be_visible()


def test_a_user_starts_a_job_and_looks_at_replicas(page):
    page.get_by_role("link", name="Jobs").click()
    page.get_by_role("button", name="Run now").click()
    expect(page.get_by_role("button", name="Run now")).to_have_count(2)
    expect(page.get_by_role("region", name="Latest runs")).to_contain_text("OSError: no printer")
    expect(page.get_by_role("region", name="Timers")).to_contain_text("tea")
    page.get_by_role("link", name="Replicas").click()
    expect(page.locator("main")).to_contain_text("berlin")
    expect(page.get_by_role("row", name=re.compile("likes"))).to_contain_text("3")
    page.get_by_role("link", name="likes").click()
    page.get_by_role("group", name="Space-time diagram").get_by_role("link", name="by berlin").press("Enter")
    expect(page.locator("main")).to_contain_text("concurrent with the chosen one")


@in_one_scheme
def test_the_overview_shows_what_runs_and_what_is_stuck(page, program, monkeypatch):
    page.get_by_role("link", name="Overview").click()
    expect(page.locator("header")).to_contain_text("memory://")
    expect(page.locator(".tile").nth(1)).to_contain_text("1 of 4")
    expect(page.locator(".tile").nth(3)).to_contain_text("1 parked event")
    idle = ("office.*1 failed job", "pay", "reminders")
    rows = ["sales.*1 parked.*1 worker", *(f"{name}.*No worker runs it" for name in idle)]
    expect(page.locator("tbody tr")).to_have_text([re.compile(row, re.DOTALL) for row in rows])
    for _ in range(6):
        post(page, program, "/streams/new/events", type="<b>Joined</b>", data={})
    expect(page.locator(".ranking li").first).to_have_text("<b>Joined</b>6")
    monkeypatch.setattr("calliope.stores.faults.Faults.has", lambda _, kind: kind == "full")
    expect(page.get_by_text("Storage fault: the disk was full")).to_be_visible()
    monkeypatch.setattr(Node, "forks", ["log till~1 has forked"])
    expect(page.get_by_text("log till~1 has forked")).to_be_visible()
    monkeypatch.setattr(Node, "duplicate_ids", ["berlin"])
    expect(page.get_by_text("Two running nodes have the replica id berlin")).to_be_visible()
    page.get_by_role("link", name="Replicas").click()
    expect(page.get_by_role("row", name="berlin")).to_contain_text("two running nodes have this id")
    page.goto(f"{program.url}/ui#/?tag=vip")  # a search, although the address names no view
    expect(page.locator("tbody tr")).to_have_text([re.compile("Ordered")] * 2)


@in_one_scheme
def test_a_user_steps_through_events_and_reads_highlighted_json(page, program):
    data = {'a":': ["<i>\\", '": 1', -1.5, True, None]}
    position = post(page, program, "/streams/new/events", type="Joined", data=data)["position"]
    page.goto(f"{program.url}/ui#/event/{position}")
    expect(page.get_by_role("heading", name="Joined")).to_be_visible()
    shown = page.locator("pre").first
    assert shown.text_content() == json.dumps(data, indent=2)
    assert [shown.locator(f".json-{kind}").count() for kind in ("key", "string", "number", "word")] == [1, 2, 1, 2]
    expect(page.get_by_role("link", name="Next event")).to_have_count(0)
    page.goto(f"{program.url}/ui#/event/1")
    for link, position in (("Next in stream", 2), ("Next event", 3), ("Previous event", 2), ("Previous in stream", 1)):
        page.get_by_role("link", name=link).click()
        expect(page.get_by_role("heading", level=1)).to_contain_text(f"at position {position}")


@in_one_scheme
def test_search_results_and_keys_stay_up_to_date_and_show_large_numbers_exactly(page, program):
    page.get_by_label("Stream begins with").fill("new")
    page.get_by_label("Stream begins with").press("Enter")  # the cursor stays in the field
    expect(page.get_by_text("No event matches.")).to_be_visible()
    post(page, program, "/streams/new/events", type="Joined", data={"id": 2**63 - 1})
    expect(page.locator("tbody")).to_contain_text(f'{{"id":{2**63 - 1}}}')
    page.goto(f"{program.url}/ui#/key?name=likes")
    expect(page.locator("main code")).to_have_text("3")
    post(page, program, "/keys/likes", type="PNCounter", method="increment", arguments=[4])
    expect(page.locator("main code")).to_have_text("7")


@in_one_scheme
def test_the_page_says_what_it_cannot_show(page, program):
    page.goto(f"{program.url}/ui#/event/999")
    expect(page.get_by_role("alert")).to_contain_text("no event at position")
    expect(page.locator("table")).to_have_count(0)  # the previous view is gone
    page.get_by_role("link", name="Streams").click()
    expect(page.get_by_role("heading", name="Streams", exact=True)).to_be_visible()
    page.route("**/ui/data/**", lambda route: route.abort())
    expect(page.get_by_role("alert")).to_contain_text("does not answer")
    page.unroute("**/ui/data/**")
    expect(page.get_by_role("alert")).to_have_count(0)


@in_one_scheme
def test_a_link_in_a_view_moves_the_keyboard_focus_to_the_next_view(page):
    page.get_by_role("link", name="order-0").first.press("Enter")
    expect(page.get_by_role("heading", name="order-0")).to_be_focused()
    expect(page).to_have_title("order-0 - Calliope")


@in_one_scheme
def test_the_page_opens_more_often_than_a_browser_has_connections_to_one_host(page, program):
    with page.context.browser.new_context() as context:
        context.add_init_script(f"sessionStorage.setItem('calliope-token', '{TOKEN}')")
        for _ in range(8):
            tab = context.new_page()
            tab.goto(f"{program.url}/ui", timeout=PATIENCE_SECONDS * 1000)
            expect(tab.get_by_role("link", name="could not be handled")).to_be_visible()


def test_a_wrong_token_is_reported_and_can_be_corrected(program):
    with opened_page(f"{program.url}/ui", PATIENCE_SECONDS) as page:
        for token in ("wrong", "a header cannot contain €"):
            page.reload()
            page.get_by_label("Token").fill(token)
            page.get_by_role("button", name="Open").click()
            expect(page.get_by_role("alert")).to_contain_text("token is wrong")
        page.get_by_label("Token").fill(TOKEN)
        page.get_by_role("button", name="Open").click()
        expect(page.get_by_role("heading", name="Overview")).to_be_visible()


def test_the_page_fits_on_a_phone(program):
    with opened_page(f"{program.url}/ui", PATIENCE_SECONDS, viewport={"width": 360, "height": 700}) as page:
        page.get_by_label("Token").fill(TOKEN)
        page.get_by_role("button", name="Open").click()
        for view in ("Overview", "Events", "Streams", "Processes", "Workers", "Jobs", "Replicas"):
            page.locator("nav").get_by_role("link", name=re.compile(f"^{view}")).click()
            expect(page.get_by_role("heading", name=view, exact=True)).to_be_visible()
            assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), view


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_failed_erasure_is_shown_until_it_is_done():
    def look(url: str) -> None:
        with opened_page(f"{url}/ui", PATIENCE_SECONDS) as page:
            page.get_by_role("link", name="An erasure failed").click()
            expect(page.get_by_role("region", name="Unfinished erasures")).to_contain_text("Failed: <b>disk</b> full")
            page.get_by_role("link", name="Streams").click()
            expect(page.get_by_role("link", name="An erasure failed")).to_be_visible()
            anyio.from_thread.run(save_erasure_report, node.journal, "addresses", ErasureReport(1))
            expect(page.get_by_role("link", name="An erasure failed")).to_have_count(0)

    async with Node.open("memory://", replica_id="berlin", keys="memory://") as node:
        await node.journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        await node.journal.forget("ada")
        await save_erasure_report(node.journal, "addresses", ErasureReport(0, "<b>disk</b> full"))
        async with serving(node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
            await anyio.to_thread.run_sync(look, url)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_reader_sees_text_in_its_order_and_learns_why_there_are_no_buttons():
    def look(url: str) -> None:
        with opened_page(f"{url}/ui#/event/1", PATIENCE_SECONDS) as page:
            page.get_by_label("Token").fill(TOKEN)
            page.get_by_role("button", name="Open").click()
            expect(page.locator("pre").first).to_contain_text(r'"product": "lamp\u202e"')
            expect(page.get_by_role("link", name="order-")).to_have_css("unicode-bidi", "isolate")
            page.get_by_role("link", name="An event could not be handled").click()
            expect(page.get_by_role("region", name="Parked event 1")).to_contain_text("a token of the level manage")

    async with Node.open("memory://", replica_id="berlin") as node:
        await node.journal.event_stream("order-\u202e", Ordered).persist(Ordered("lamp\u202e"))
        sales = Projection("sales", node.journal, AtLeastOnce({}, JournalOffsets(node.journal)), attempts=1)
        sales.on(Ordered)(lambda record, prices: prices[record.data.product])
        with pytest.raises(ProjectionParkedError):
            await sales.catch_up()
        access = Access(Token(TOKEN.encode(), Rights("read")))
        async with serving(node, "127.0.0.1:0", access, page=PageSettings(allow_changes=True)) as url:
            await anyio.to_thread.run_sync(look, url)
