"""The web page at `/ui` tells an operator the truth about workflows."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from calliope.domain import Workflows
from replication.http_api.page import workflow_routes
from tests.acceptance.browser import expect, opened_page
from tests.acceptance.sites import Site, new_site
from tests.helpers.asgi_server import uvicorn
from tests.helpers.manual import program_with, replaced
from tests.unit.domain.workflows import operated
from tests.unit.domain.workflows.shops import held, reaches

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0


@pytest.fixture(scope="module")
def page() -> Iterator[Any]:
    with opened_page("about:blank", PATIENCE_SECONDS, timezone_id="UTC") as page:
        page.on("dialog", lambda question: question.accept())
        yield page


@pytest.fixture
def site(page: Any) -> Iterator[Site]:
    operated.rates.clear()
    held.clear()
    with new_site(page) as site:
        yield site
        held.clear()


def working(site: Site, **options: Any) -> Workflows:
    site.run((shop := operated.workflows_on(site.journal, **options)).running())
    return shop


def card(site: Site, workflow_id: str) -> Any:
    return site.page.get_by_role("region", name=f"Parked workflow {workflow_id}")


def row(site: Site, workflow_id: str) -> Any:
    return site.page.get_by_role("row").filter(has=site.page.get_by_role("link", name=workflow_id, exact=True))


def test_an_operator_retries_one_workflow_and_cancels_another(site):
    shop, tab = operated.workflows_on(site.journal), site.page
    site.run(shop.running())
    site.loop.call(operated.fill, shop)
    site.open("overview")
    expect(tab.get_by_role("row").filter(has_text="shop")).to_contain_text("Workflows")
    site.open("followers")
    tab.get_by_role("link", name="stuck", exact=True).click()
    expect(tab.locator(".timeline")).to_contain_text("no rate for <b>x</b>")
    operated.rates[operated.HOSTILE] = 3
    tab.get_by_role("button", name="Retry").click()
    expect(tab.locator("dl .pill")).to_have_text("Succeeded")

    tab.get_by_role("link", name="Workflows", exact=True).click()
    expect(tab.get_by_role("link", name="done", exact=True)).to_be_visible()
    tab.get_by_role("link", name="Waiting").click()
    expect(tab.get_by_role("link", name="done", exact=True)).to_have_count(0)
    tab.get_by_role("link", name="order:1").click()
    tab.get_by_role("button", name="Cancel").click()
    expect(tab.locator("dl .pill")).to_have_text("Cancelled")
    expect(tab.locator(".timeline")).to_contain_text("refund desk done")
    expect(tab.locator("button.action")).to_have_count(0)


def test_no_other_workflow_takes_the_place_of_one_that_is_retried(site):
    site.loop.call(operated.park, working(site), "first", "second")
    site.open("followers")
    first, other_skip = card(site, "first"), card(site, "second").get_by_role("button", name="Skip")
    own_skip = first.get_by_role("button", name="Skip").bounding_box()

    def assert_nothing_has_moved_there():
        assert other_skip.bounding_box()["y"] > own_skip["y"] + 2 * own_skip["height"]

    held.add("rate of first")
    first.get_by_role("button", name="Retry").click()
    expect(first.locator(".pill")).to_have_text("Retrying")
    expect(first.get_by_role("button")).to_have_count(0)
    assert_nothing_has_moved_there()
    held.clear()
    expect(first).to_contain_text("The retry failed too.")
    assert_nothing_has_moved_there()
    operated.rates["first"] = 1
    first.get_by_role("button", name="Retry").click()
    expect(first).to_contain_text("It is no longer parked.")
    assert_nothing_has_moved_there()


def test_without_a_worker_both_views_say_what_was_requested(site):
    with site.loop.wrap_async_context_manager((shop := operated.workflows_on(site.journal)).running()):
        site.loop.call(operated.park, shop, "a", "b", "c")
    site.open("overview")
    expect(site.page.locator("main")).to_contain_text("3 parked workflows")
    site.page.get_by_role("link", name="3 workflows are parked").click()
    requests = [
        ("a", "Skip", "will end as failed", "Skipping"),
        ("b", "Retry", "will be retried", "Retrying"),
        ("c", "Cancel", "will be cancelled", "Cancelling"),
    ]
    for workflow_id, button, outcome, label in requests:
        card(site, workflow_id).get_by_role("button", name=button).click()
        expect(site.page.get_by_role("status")).to_contain_text(f"The workflow {workflow_id} {outcome}.")
        expect(card(site, workflow_id).locator(".pill")).to_have_text(label)
        expect(card(site, workflow_id).get_by_role("button")).to_have_count(0)
    expect(card(site, "a")).to_contain_text("it will end as failed; no worker runs")
    site.open("workflows")
    for workflow_id, _, _, label in requests:
        expect(row(site, workflow_id).locator(".pill")).to_have_text(label)


def test_a_parent_shows_its_children_and_its_last_report_as_text(site, monkeypatch):
    site.loop.call(operated.start_family, working(site))
    site.open("workflow?name=shop&id=family")
    tab = site.page
    for child, label in {"quick": "Succeeded", "refused": "Failed", "broken": "Parked", "patient": "Waiting"}.items():
        expect(row(site, child).locator(".pill")).to_have_text(label)
    expect(tab.locator("dl")).to_contain_text('"note":"<b>x</b>')
    expect(tab.locator(".timeline")).to_contain_text("child refused failed")
    expect(tab.locator("main b")).to_have_count(0)
    row(site, "patient").get_by_role("link").click()
    expect(tab.locator("dl")).to_contain_text("waits for signal Packed")

    monkeypatch.setattr(workflow_routes, "WORKFLOWS", 2)
    tab.get_by_role("link", name="family").click()
    tab.get_by_role("link", name="All 4 children").click()
    tab.get_by_role("link", name="Further workflows").click()
    expect(row(site, "refused")).to_be_visible()


def test_the_overview_warns_of_a_failing_step_and_of_an_unknown_function(site):
    shop, tab = working(site), site.page
    site.loop.call(shop.start, "failing", operated.stubborn)
    site.loop.call(shop.start, "lost", "unknown")
    site.open("overview")
    stuck = tab.locator(".tile").filter(has_text="Stuck")
    expect(stuck).to_contain_text(re.compile(r"Stuck\s+1\s+1 retrying workflow, 1 workflow without a worker"))
    stuck.click()
    expect(row(site, "failing")).to_contain_text("no rate for gold")
    expect(row(site, "lost")).to_contain_text("no worker knows its function")
    row(site, "lost").get_by_role("link").click()
    tab.get_by_role("button", name="Cancel").click()
    expect(tab.locator("dl .pill")).to_have_text("Cancelled")


def test_a_workflow_behind_parked_ones_says_why_it_waits(site):
    shop = working(site, limits={"priced": 1})
    site.loop.call(operated.park, shop, "first")
    site.loop.call(shop.start, "second", operated.priced, "lamp")
    site.open("workflows")
    expect(row(site, "second")).to_contain_text("waits for its turn")
    expect(site.page.locator("main")).to_contain_text("Parked workflows fill the limit of 1 of the function priced")


def test_a_long_result_opens_and_earlier_steps_lead_back(site, monkeypatch):
    shop, tab = working(site), site.page
    site.loop.call(shop.start, "wordy", operated.wordy)
    site.loop.call(reaches, shop, "wordy", "waiting")
    site.open("workflow?name=shop&id=wordy")
    expect(tab.locator("dl")).to_contain_text("waits for sleep")
    expect(tab.locator(".timeline")).to_contain_text("SoldOut: sold out <b>x</b>")
    tab.locator(".timeline summary").click()
    expect(tab.get_by_text(f"{operated.LONG} done")).to_be_visible()

    monkeypatch.setattr(workflow_routes, "STEPS", 1)
    tab.get_by_role("link", name="Earlier steps").click()
    tab.get_by_role("link", name="Newest steps").click()
    expect(tab.locator(".timeline")).to_contain_text("rejected")
    site.open("overview")
    expect(tab.get_by_role("region", name="Rate of events")).to_contain_text(re.compile(r"[1-9]\d* events in the last"))
    site.open("workflow?name=shop&id=nothing")
    expect(tab.get_by_role("alert")).to_contain_text("There is no workflow 'nothing' in 'shop'.")


def test_a_search_finds_what_an_operator_pastes(site):
    site.loop.call(Workflows(site.journal, "billing").start, "invoice-1", "any")
    for workflow_id in ("order-150", "order-3f2504e0-4f89"):
        site.loop.call(Workflows(site.journal, "shop").start, workflow_id, "any")
    site.open("workflows")
    for text, found in {"order-150": "order-150", "3f25": "order-3f2504e0-4f89", "shop:order-150": "order-150"}.items():
        site.page.get_by_label("Id, or a part of it").fill(text)
        site.page.get_by_role("button", name="Search").click()
        expect(site.page.locator("table").last.get_by_role("link")).to_have_text([found])


GATED_INVOICES = """
    while number == 2 and not Path(os.environ["HOME"], "go").exists():
        await asyncio.sleep(0.05)
"""


def test_the_progress_bar_of_the_manual_fills_and_says_how_the_workflow_has_ended(page, tmp_path):
    program = program_with("EventSource", "docs/domain/workflow-recipes.md").partition("with TestClient(")[0]
    program = replaced(program, "\n    pass\n", GATED_INVOICES)
    (tmp_path / "billing.py").write_text(f"import asyncio, os\n{program}app = make_app(Path.home())\n")
    with uvicorn("billing:app", "--app-dir", str(tmp_path), environment={"HOME": str(tmp_path)}) as server:
        assert page.request.put(f"{server.url}/runs/march?total=5").ok
        page.goto(f"{server.url}/runs/march")
        bar, output = page.locator("progress"), page.locator("output")
        expect(bar).to_have_js_property("position", 2 / 5)
        page.reload()
        expect(bar).to_have_js_property("position", 2 / 5)
        (tmp_path / "go").touch()
        expect(output).to_have_text("succeeded")
        expect(bar).to_have_js_property("position", 1)
        page.goto(f"{server.url}/runs/unknown")
        expect(output).to_have_text("The progress cannot be read.")
        page.goto("about:blank")
