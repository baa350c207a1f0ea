"""`make demo ARGS=--ui` in a real browser: a user cuts one replica off, kills another, and watches them converge."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.browser import expect, opened_page

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0

NOTE_DOTS = """() => {
    window.dots = [];
    const animate = Element.prototype.animate;
    Element.prototype.animate = function (...how) { dots.push(this.textContent); return animate.apply(this, how); };
}"""


@pytest.fixture
def url() -> Iterator[str]:
    command = [sys.executable, "-u", "-m", "examples.demo", "--ui", "0"]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        yield next(found[0] for line in demo.stdout if (found := re.search(r"http://\S+/ui", line)))
        demo.terminate()
        assert "all processes have ended" in demo.stdout.read()


def test_a_user_cuts_off_one_replica_and_kills_another(url):
    with opened_page(url.removesuffix("ui"), PATIENCE_SECONDS) as page:  # the root leads to the page
        berlin, lisbon, oslo = (page.get_by_role("region", name=name) for name in ("berlin", "lisbon", "oslo"))
        page.evaluate(NOTE_DOTS)
        berlin.get_by_label("Shopping list").fill("bread")
        berlin.get_by_role("button", name="Add", exact=True).click()
        deliveries = page.get_by_role("list", name="Latest deliveries").get_by_role("listitem")
        expect(deliveries).to_have_count(2)
        expect(oslo.locator(".present span")).to_have_text(["bread"])
        assert page.evaluate("dots") == ["1", "1"]
        page.emulate_media(reduced_motion="reduce")
        lisbon.get_by_role("button", name="Cut its network").click()
        expect(lisbon).to_contain_text("cut off")
        # The second half of a double click must not press the button that has taken the place of the first.
        lisbon.get_by_role("button", name="Connect it again").dispatch_event("click", {"detail": 2})
        lisbon.get_by_label("Shopping list").fill("<b>pears</b>")
        lisbon.get_by_role("button", name="Add", exact=True).click()
        expect(page.get_by_role("status")).to_contain_text("differ")
        expect(page.get_by_role("img", name=": cut")).to_have_count(2)
        expect(lisbon.locator("li.differs")).to_have_text([re.compile(r"<b>pears</b>\s+not at berlin, oslo")])
        expect(berlin.locator(".absent span")).to_have_text(["<b>pears</b>"])
        expect(deliveries).to_have_count(2)  # nothing crosses a cut link
        oslo.get_by_role("button", name="Kill it").click()
        expect(oslo).to_contain_text("killed")
        expect(page.get_by_role("img", name="oslo: down")).to_have_count(2)
        expect(page.get_by_role("img", name="berlin to lisbon: cut")).to_have_count(1)
        berlin.get_by_role("button", name="Add one").click()
        lisbon.get_by_role("button", name="Connect it again").click()
        # An impatient user clicks twice. Only one process must start.
        oslo.get_by_role("button", name="Start it again").evaluate("button => { button.click(); button.click(); }")
        expect(oslo.locator(".present span")).to_have_text(["<b>pears</b>", "bread"])
        expect(oslo.locator("strong")).to_have_text("1")
        expect(page.get_by_role("status")).to_contain_text("show the same")
        expect(page.get_by_role("img", name=": working")).to_have_count(3)
        expect(page.locator(".differs, .absent")).to_have_count(0)
        expect(deliveries).to_have_count(5)
        assert page.evaluate("dots") == ["1", "1"]  # with reduced motion, no further dot has moved
        expect(page.get_by_role("alert")).to_have_count(0)
        page.route("**/ui/data/replicas", lambda route: None)  # a server that hangs
        expect(page.get_by_role("alert")).to_contain_text("may be out of date")


def test_a_cut_outlasts_a_restart_and_writes_on_both_sides_are_marked(url):
    with opened_page(url, PATIENCE_SECONDS) as page:
        berlin, lisbon = (page.get_by_role("region", name=name) for name in ("berlin", "lisbon"))
        deliveries = page.get_by_role("list", name="Latest deliveries").get_by_role("listitem")
        berlin.get_by_role("button", name="Add one").click()
        expect(deliveries).to_have_count(2)
        expect(deliveries.filter(has_text="concurrent")).to_have_count(0)
        for button in ("Cut its network", "Kill it", "Start it again"):
            lisbon.get_by_role("button", name=button).click()
        expect(lisbon).to_contain_text("cut off")
        for replica in (berlin, lisbon):
            replica.get_by_role("button", name="Add one").click()
            expect(replica.locator("strong")).to_have_text("2")
        lisbon.get_by_role("button", name="Connect it again").click()
        expect(lisbon.locator("strong")).to_have_text("3")
        expect(deliveries.filter(has_text="concurrent").first).to_be_visible()
