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


@pytest.fixture
def url() -> Iterator[str]:
    command = [sys.executable, "-u", "-m", "examples.demo", "--ui", "0"]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        yield next(found[0] for line in demo.stdout if (found := re.search(r"http://\S+/ui", line)))
        demo.terminate()
        assert "all processes have ended" in demo.stdout.read()


def test_a_user_cuts_off_one_replica_and_kills_another(url):
    with opened_page(url, PATIENCE_SECONDS) as page:
        berlin, lisbon, oslo = (page.get_by_role("region", name=name) for name in ("berlin", "lisbon", "oslo"))
        berlin.get_by_label("Shopping list").fill("bread")
        berlin.get_by_role("button", name="Add", exact=True).click()
        expect(oslo).to_contain_text("bread")
        lisbon.get_by_role("button", name="Cut its network").click()
        expect(lisbon).to_contain_text("cut off")
        lisbon.get_by_label("Shopping list").fill("<b>pears</b>")
        lisbon.get_by_role("button", name="Add", exact=True).click()
        expect(page.get_by_role("status")).to_contain_text("differ")
        oslo.get_by_role("button", name="Kill it").click()
        expect(oslo).to_contain_text("killed")
        berlin.get_by_role("button", name="Add one").click()
        lisbon.get_by_role("button", name="Connect it again").click()
        # An impatient user clicks twice. Only one process must start.
        oslo.get_by_role("button", name="Start it again").evaluate("button => { button.click(); button.click(); }")
        expect(oslo).to_contain_text("<b>pears</b>")
        expect(oslo.locator("strong")).to_have_text("1")
        expect(page.get_by_role("status")).to_contain_text("show the same")
        expect(page.get_by_role("alert")).to_have_count(0)
