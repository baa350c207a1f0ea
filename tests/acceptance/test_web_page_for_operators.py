"""The web page at `/ui` tells an operator the truth about retries, rebuilds, jobs, causes and concurrent events."""

import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

import anyio
import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope.domain import (
    AtLeastOnce,
    Every,
    InMemory,
    JournalOffsets,
    Once,
    Process,
    ProcessManager,
    Projection,
    Scheduler,
    Send,
    SetDeadline,
    SqlView,
)
from calliope.domain.jobs import unknown_tasks
from tests.acceptance.browser import expect, opened_page, selected_text
from tests.acceptance.sites import Ordered, Site, new_site

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0


@dataclass(frozen=True)
class Overdue:
    pass


@dataclass(frozen=True)
class Bill:
    pass


@pytest.fixture(scope="module")
def page() -> Iterator[Any]:
    with opened_page("about:blank", PATIENCE_SECONDS, timezone_id="UTC") as page:
        page.on("dialog", lambda question: question.accept())
        yield page


@pytest.fixture
def site(page: Any) -> Iterator[Site]:
    with new_site(page) as site:
        yield site


@dataclass
class Billing:
    """Receives commands. It answers only while `answers` is set, and fails until `works` is."""

    works: bool = False
    answers: threading.Event = field(default_factory=threading.Event)

    async def deliver(self, *_: Any, **__: Any) -> None:
        await anyio.to_thread.run_sync(self.answers.wait, PATIENCE_SECONDS)
        if not self.works:
            raise KeyError("<b>no rate</b>")


def start_billing(site: Site, effect: Any) -> Billing:
    billing = Billing()
    billing.answers.set()
    process = Process(None, lambda record: "17", lambda _, event: [effect] if isinstance(event, Ordered) else [])
    options: dict[str, Any] = {"events": Ordered | Overdue, "commands": Bill, "deliver": billing.deliver, "attempts": 1}
    site.run(ProcessManager(site.journal, "pay", process, **options).running())
    return billing


def test_a_command_stays_on_the_page_through_its_retries(site, page):
    billing = start_billing(site, Send(Bill(), to="invoice-17"))
    site.order("order-17")
    site.open("followers")
    card = page.get_by_role("region", name="Parked event")
    for works in (False, True):
        expect(card.get_by_role("button", name="Retry")).to_be_visible()
        billing.answers.clear()
        card.get_by_role("button", name="Retry").click()
        expect(card.get_by_role("button")).to_have_count(0)  # the worker has begun, so a decision would be refused
        expect(card).to_contain_text("It is being retried.")
        expect(card).to_contain_text("<b>no rate</b>")
        expect(card).not_to_contain_text("The retry failed too.")
        expect(page.get_by_role("row", name="pay")).to_contain_text("1 parked")
        billing.works = works
        billing.answers.set()
        expect(page.get_by_text("No event is parked." if works else "The retry failed too.")).to_be_visible()


@pytest.mark.parametrize("control", ["Retry", "calliope:process:pay:17"])
def test_a_slow_double_click_selects_nothing(site, page, control):
    start_billing(site, Send(Bill(), to="invoice-17"))
    site.order("order-17")
    site.open("followers")
    page.locator("a, button").get_by_text(control, exact=True).click()
    heading = page.get_by_role("heading", name="Workers" if control == "Retry" else control)
    heading.hover(position={"x": 10, "y": 10})  # as if the redraw had put this text under the pointer
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    assert selected_text(page) == ""
    heading.dblclick(position={"x": 10, "y": 10})
    assert selected_text(page) != ""  # a double click on text still selects it


@pytest.mark.parametrize("target", ["at least once", "own engine"])
def test_a_refused_rebuild_shows_its_reason_and_does_not_count_as_stuck(site, page, target, tmp_path):
    view: Any = AtLeastOnce([], JournalOffsets(site.journal))
    if target == "own engine":
        engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path / 'view.db'}")
        site.stack.callback(site.loop.call, engine.dispose)
        site.run(view := SqlView(engine, "CREATE TABLE mails (product TEXT)"))
    mails = Projection("mails", site.journal, view)
    mails.on(Ordered)(lambda record, view: None)
    site.order("order-17")
    site.run(mails.running())
    site.open("followers")
    row = page.get_by_role("row", name="mails")
    row.get_by_role("button", name="Rebuild").click()
    expect(page.get_by_role("status")).to_contain_text("The rebuild of mails was refused.")
    expect(row).to_contain_text(re.compile("Running.*was refused: .*cannot be rebuilt", re.DOTALL))
    site.open("overview")
    expect(page.get_by_role("link", name="Stuck")).to_contain_text("Stuck 0")
    site.open("followers")
    expect(row).to_contain_text(re.compile("Running.*was refused: .*cannot be rebuilt", re.DOTALL))
    expect(row).not_to_contain_text(re.compile("failed|Rebuilt"))


def test_a_failed_rebuild_counts_as_stuck(site, page):
    prices = [30]
    sales = Projection("sales", site.journal, InMemory(list), attempts=1)
    sales.on(Ordered)(lambda record, view: view.append(prices.pop()))
    site.order("order-17")
    site.loop.call(sales.catch_up)
    site.run(sales.running())
    site.open("followers")
    page.get_by_role("button", name="Rebuild").click()
    expect(page.get_by_role("status")).to_contain_text("The rebuild of sales has failed.")
    expect(page.get_by_text("The last rebuild failed: IndexError")).to_be_visible()
    site.open("overview")
    expect(page.get_by_role("link", name="Stuck")).to_contain_text("1 failed rebuild")


def test_events_are_concurrent_with_those_on_other_pages(site, page):
    rome, oslo = (
        site.journal.replicated_event_stream("room", Ordered, replica_id=name, follows="observed")
        for name in ("rome", "oslo")
    )
    site.loop.call(oslo.persist, Ordered("lamp"))
    site.loop.call(rome.persist, [Ordered("lamp")] * 50)
    main, marked = page.locator("main"), page.locator(".drawing .concurrent")
    site.open("stream?id=room")
    expect(marked).to_have_count(50)
    expect(main).to_contain_text("Some older events of oslo are concurrent too")
    page.get_by_role("link", name="Older events").click()
    expect(marked).to_have_count(1)
    expect(main).to_contain_text("Some newer events of rome are concurrent too")

    site.loop.call(oslo.records().run_collect)  # now oslo knows all events
    site.loop.call(oslo.persist, [Ordered("lamp")] * 50)
    site.open("stream?id=room")
    expect(main).to_contain_text("None of these events are concurrent.")
    expect(marked).to_have_count(0)


def test_a_job_counts_as_stuck_until_a_run_succeeds(site, page):
    has_printer = threading.Event()

    async def send(run: Any) -> None:
        if not has_printer.is_set():
            raise OSError("<b>no printer</b>")

    scheduler = Scheduler(site.journal, "office", {"send": send}, attempts=1)
    site.loop.call(scheduler.schedule, "report", "send", Every(timedelta(seconds=1)))
    site.run(scheduler.running())
    site.open("overview")
    row, stuck = page.get_by_role("row", name="office Scheduler"), page.get_by_role("link", name="Stuck")
    expect(stuck).to_contain_text("Stuck 1 1 failed job")
    expect(row).to_contain_text("1 failed job")
    stuck.click()
    expect(page.get_by_role("region", name="Failed jobs")).to_contain_text("OSError: <b>no printer</b>")
    has_printer.set()
    expect(row).to_contain_text("Running")


def test_a_job_that_fails_at_each_attempt_is_stuck_before_its_run_has_failed(site, page):
    async def send(run: Any) -> None:
        if run.attempt == 3:
            await anyio.sleep(PATIENCE_SECONDS)
        raise OSError("<b>no printer</b>")

    scheduler = Scheduler(site.journal, "office", {"send": send}, attempts=10, stop_seconds=0.01)
    site.loop.call(scheduler.schedule, "report", "send", Once(datetime.now(UTC)))
    site.run(scheduler.running())
    site.open("overview")
    stuck, state = page.get_by_role("link", name="Stuck"), "retrying, 2 attempts failed, the last with OSError: <b>no"
    expect(stuck).to_contain_text("Stuck 1 1 retrying job")
    expect(page.get_by_role("row", name="office Scheduler")).to_contain_text("1 retrying job")
    stuck.click()
    expect(page.get_by_role("region", name="Jobs without progress")).to_contain_text(state)
    site.open("jobs")
    expect(page.get_by_role("row", name="report")).to_contain_text(state)


def test_a_job_whose_task_no_worker_knows_is_stuck(site, page, monkeypatch):
    monkeypatch.setattr(unknown_tasks, "UNKNOWN_SECONDS", 0.0)
    scheduler = Scheduler(site.journal, "office", {"send": anyio.sleep})
    site.loop.call(scheduler.schedule, "report", "sned", Once(datetime.now(UTC)))
    site.run(scheduler.running())
    site.open("overview")
    expect(page.get_by_role("link", name="Stuck")).to_contain_text("Stuck 1 1 job without a worker")
    expect(page.get_by_role("row", name="office Scheduler")).to_contain_text("1 job without a worker")
    site.open("jobs")
    expect(page.get_by_role("row", name="report")).to_contain_text("overdue: no worker knows this task")


def test_a_question_without_an_answer_gets_a_hint(site, page):
    site.open("events?since=2030-01-02T00:00&until=2030-01-01T00:00")
    expect(page.locator("main")).to_contain_text("From is later than Until")
    site.open("replicas")
    expect(page.locator("main")).to_contain_text("a journal without its node")
    expect(page.get_by_role("alert")).to_have_count(0)


@pytest.mark.parametrize("backlog", [0, 10_000])
def test_an_event_links_to_its_process_and_a_deadline_to_where_it_was_set(site, page, backlog):
    position = site.order("order-17")
    for _ in range(backlog // 1000):
        site.loop.call(site.journal.event_stream("bills", Bill).persist, [Bill()] * 1000)
    start_billing(site, SetDeadline("payment", Overdue(), after=timedelta(milliseconds=1)))
    site.open(f"event/{position}")
    page.locator("dl").get_by_role("link", name="pay:17", exact=True).click()
    page.get_by_role("listitem").filter(has_text="Reached the deadline").get_by_role("link").click()
    cause = page.locator("dd", has_text="calliope.process.deadline-set in")
    cause.get_by_role("link").first.click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("deadline-set")
    expect(page.locator("td[data-name=Type]")).to_have_text(["calliope.process.deadline-reached"])


def test_a_search_includes_its_last_minute_and_its_fields_match_its_results(site, page):
    minute = site.loop.call(site.journal.event_stream("order-1", Ordered).persist, Ordered("lamp")).records[0].timestamp
    site.open("events")
    streams, search = page.locator("td[data-name=Stream]"), page.get_by_role("button", name="Search")
    for time, found in ((minute - timedelta(minutes=1), []), (minute, ["order-1"])):
        for label in ("From", "Until"):
            page.get_by_label(label).fill(f"{time.astimezone(UTC):%Y-%m-%dT%H:%M}")
        search.click()
        expect(streams).to_have_text(found)

    for view, label in (("Events", "Type"), ("Streams", "Id begins with")):
        link, field = page.locator("nav").get_by_role("link", name=view), page.get_by_label(label)
        if view != "Events":
            link.click()
        for _ in range(2):  # for the events, first with another address, then with the same one
            field.fill("unsent")
            link.click()
            expect(field).to_have_value("")

    site.open("events")
    page.get_by_label("Tag").fill("half a wo")
    site.order("order-2")
    expect(streams).to_have_text(["order-2", "order-1"])
    expect(page.get_by_label("Tag")).to_have_value("half a wo")  # an update keeps what the reader types
