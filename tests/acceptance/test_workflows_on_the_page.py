"""An operator finds a workflow on the web page, reads its steps, and retries or cancels it."""

import pytest

from tests.acceptance.browser import expect
from tests.acceptance.test_web_page_for_operators import page, site  # noqa: F401 - fixtures
from tests.unit.domain.workflows import operated

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root


def test_an_operator_retries_one_workflow_and_cancels_another(site):  # noqa: F811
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
