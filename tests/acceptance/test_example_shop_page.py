"""The page of `examples/shop` in a real browser, with clicks as a user makes them."""

from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from tests.acceptance.browser import await_answers, expect, opened_page, select, selected_text
from tests.acceptance.shop_processes import HUNG_SECONDS, ShopProcesses, shop_processes

Page = Any

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ShopProcesses]:
    with shop_processes(tmp_path_factory.mktemp("shop"), pay_within=3600) as shop:
        yield shop


@pytest.fixture
def page(shop: ShopProcesses) -> Iterator[Page]:
    """The open page."""
    with opened_page(shop.addresses["headquarters"], HUNG_SECONDS) as page:
        yield page


def shows(page: Page, part: str, name: str, text: str) -> None:
    expect(page.locator(f"#{part} dd[data-name={name}]")).to_have_text(text)


def place(page: Page, customer: str) -> None:
    """Reserve two lamps and three chairs, and confirm the reservation."""
    page.get_by_label("customer").fill(customer)
    page.get_by_role("button", name="Create reservation").click()
    shows(page, "sales", "status", "open")
    for product, quantity in (("lamp", "2"), ("chair", "3")):
        page.get_by_label("product").select_option(product)
        page.get_by_label("quantity").fill(quantity)
        page.get_by_role("button", name="Reserve product").click()
        expect(page.locator("#sales dd[data-name=lines]")).to_contain_text(f"{product} at")
    page.get_by_role("button", name="Confirm").click()
    shows(page, "sales", "status", "confirmed")


def test_a_user_clicks_through_an_order(page):
    place(page, "Ada")
    shows(page, "invoicing", "amount", "188.30")
    page.get_by_role("button", name="Pay").click()
    shows(page, "invoicing", "status", "paid")
    shows(page, "sales", "status", "closed")
    shows(page, "shipping", "pieces", "5")
    page.get_by_role("button", name="Deliver").click()
    shows(page, "headquarters", "status", "completed")
    expect(page.locator("#orders li").first).to_have_text("Ada, 188.30: completed")
    expect(page.locator("#documents a")).to_have_count(4)


def test_a_phone_shows_a_readable_page_with_its_local_time(shop):
    phone = {
        "viewport": {"width": 360, "height": 700},
        "is_mobile": True,
        "locale": "de-DE",
        "timezone_id": "Asia/Tokyo",
    }
    with opened_page(shop.addresses["headquarters"], HUNG_SECONDS, **phone) as page:
        place(page, name := "Edsger" + "W" * 44)
        expect(page.locator("#orders")).to_contain_text(name)
        shows(page, "invoicing", "amount", "188.30")
        invoice = page.request.get(f"{shop.addresses['invoicing']}/invoices/invoice-{page.url.partition('#')[2]}")
        due = datetime.fromisoformat(invoice.json()["pay_until"]).astimezone(timezone(timedelta(hours=9)))
        shows(page, "invoicing", "pay_until", f"{due:%d.%m.%Y, %H:%M:%S}")
        assert page.evaluate("[innerWidth, document.documentElement.scrollWidth]") == [360, 360]
        page.get_by_role("heading", name="The shop").scroll_into_view_if_needed()
        expect(page.get_by_role("status")).to_be_in_viewport()


def test_a_user_sees_why_a_command_is_rejected(page):
    page.get_by_role("button", name="Create reservation").click()
    shows(page, "sales", "status", "open")
    page.get_by_role("button", name="Confirm").click()
    expect(page.get_by_role("status")).to_have_text("confirm-reservation: the reservation has no products")


def test_a_user_withdraws_an_order_and_continues_while_parts_are_killed(page, shop):
    place(page, "Grace")
    shows(page, "headquarters", "status", "placed")
    shop.kill("headquarters")
    page.get_by_role("button", name="Withdraw").click()
    shows(page, "headquarters", "status", "cancelled")
    shows(page, "headquarters", "reason", "withdrawn by the customer")
    shows(page, "sales", "status", "cancelled")
    page.get_by_role("button", name="Pay").click()
    shows(page, "invoicing", "refunded", "188.30")
    expect(page.locator("#orders li", has_text="Grace")).to_have_text(
        "Grace, 188.30: cancelled, withdrawn by the customer"
    )


def test_updates_end_no_selection_and_swallow_no_click(page):
    place(page, "Linus")
    link, order = page.locator("#orders a", has_text="Linus"), page.url
    expect(link).to_be_visible()
    select(page.locator("#sales dd[data-name=id]"))
    await_answers(page, "**/reservations/*", 3)
    assert selected_text(page) == f"reservation-{order.partition('#')[2]}"

    page.get_by_role("button", name="Create reservation").click()
    shows(page, "sales", "status", "open")
    link.hover()
    page.mouse.down()
    await_answers(page, "**/orders", 3)
    page.mouse.up()
    expect(page).to_have_url(order)
    shows(page, "sales", "status", "confirmed")
    expect(page.get_by_role("status")).to_be_empty()  # the last message concerned another order


def test_a_double_click_sends_one_command(page):
    sent = []
    page.on("request", lambda request: sent.append(request.headers.get("command-type")))
    for name in ("Create reservation", "Reserve product", "Confirm", "Pay", "Deliver", "Withdraw"):
        button = page.get_by_role("button", name=name)
        button.dblclick()
        expect(button).to_be_enabled()
        if name == "Confirm":
            shows(page, "invoicing", "amount", "39.80")
    assert [command for command in sent if command] == [
        *("create-reservation", "reserve-product", "confirm-reservation"),
        *("receive-payment", "deliver-shipment", "withdraw-order"),
    ]


def test_the_messages_are_true_and_plain(page, shop):
    status, quantity = page.get_by_role("status"), page.get_by_label("quantity")
    for name in ("Reserve product", "Confirm", "Pay", "Deliver", "Withdraw"):
        page.get_by_role("button", name=name).click()
        expect(status).to_have_text("Create a reservation first, or choose an order.")
    place(page, "Barbara")
    shows(page, "invoicing", "amount", "188.30")
    quantity.fill("")
    page.get_by_role("button", name="Reserve product").click()
    expect(quantity).to_be_focused()  # the browser asks for a number
    expect(status).to_have_text("confirm-reservation: done")

    page.route("**/*", lambda route: route.abort())
    expect(page.get_by_role("alert")).to_have_count(5)  # each box and the list
    page.get_by_role("button", name="Pay").click()
    expect(status).to_have_text("receive-payment: invoicing does not answer, so nothing was paid")
    page.get_by_role("button", name="Deliver").click()
    expect(status).to_contain_text("shipping does not answer, so the command may not have been carried out")
    page.unroute("**/*")
    expect(page.get_by_role("alert")).to_have_count(0)
    page.route(f"{shop.addresses['shipping']}/**", lambda route: None)  # a part that hangs
    expect(page.locator("#shipping").get_by_role("alert")).to_contain_text("may be out of date")
