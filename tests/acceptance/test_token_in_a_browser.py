"""The address that `calliope ui` prints opens the page, without a further step, and so does a link in a new tab."""

import signal

import anyio
import pytest
from anyio.from_thread import start_blocking_portal

from calliope import Journal
from replication.http_api.server import Tokens, serving_journal
from tests.acceptance.browser import expect, opened_page
from tests.integration.commands.machines import PATIENCE_SECONDS, Machine

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root


async def create(path):
    async with Journal.open(path):
        pass


def test_the_page_takes_the_token_from_its_address_also_after_a_restart(tmp_path):
    anyio.run(create, tmp_path / "shop.db")
    machine = Machine(tmp_path)

    def started(address):
        return machine.page_in_terminal("ui", "shop.db", "--http", address)

    try:
        first, printed = started("127.0.0.1:0")
        with opened_page(printed, PATIENCE_SECONDS) as page:
            heading = page.get_by_role("heading", level=1)
            expect(heading).to_have_text("Overview")
            assert page.url == printed.partition("#")[0]

            first.send_signal(signal.SIGTERM)
            first.wait(PATIENCE_SECONDS)
            _, printed = started(printed.split("/")[2])
            expect(heading).to_have_text("This node needs a token")
            expect(page.get_by_role("alert")).to_contain_text("no longer valid")
            page.goto(printed)  # only the fragment differs, so the browser does not load the page again
            expect(heading).to_have_text("Overview")
    finally:
        machine.end()


def test_tabs_of_one_origin_share_a_token_that_ends_with_them():
    first, second = "unguessable-first-0123456789", "unguessable-second-0123456789"
    tokens = Tokens(first.encode())
    with (
        start_blocking_portal() as loop,
        loop.wrap_async_context_manager(Journal.open("memory://")) as journal,
        loop.wrap_async_context_manager(serving_journal(journal, "127.0.0.1:0", tokens)) as url,
        loop.wrap_async_context_manager(serving_journal(journal, "127.0.0.1:0", tokens)) as other_url,
        opened_page(f"{url}/ui", PATIENCE_SECONDS) as of_another_profile,
        of_another_profile.context.browser.new_context() as profile,
    ):

        def opened(address):
            tab = profile.new_page()
            tab.goto(address)
            return tab

        def shows(tab, heading):
            expect(tab.get_by_role("heading", level=1)).to_have_text(heading)

        def enter(tab, text):
            tab.get_by_label("Token").fill(text)
            tab.get_by_role("button", name="Open").click()

        one, of_another_origin = opened(f"{url}/ui"), opened(f"{other_url}/ui")
        enter(one, f"The page is at {url}/ui#token={first}")
        shows(one, "Overview")
        two = opened(f"{url}/ui#/streams")
        shows(two, "Streams")

        loop.call(tokens.replace, second.encode())
        for tab in (one, two):
            expect(tab.get_by_role("alert")).to_contain_text("no longer valid")
        enter(two, f"Authorization: Bearer {second}")
        shows(two, "Streams")
        shows(one, "Overview")

        one.get_by_role("link", name="Change token").click()
        enter(one, "mistyped")
        expect(one.get_by_role("alert")).to_have_text("This token is wrong.")

        for tab in (of_another_origin, of_another_profile):
            shows(tab, "This node needs a token")
            assert tab.evaluate("sessionStorage.length") == 0
        assert profile.storage_state() == {"cookies": [], "origins": []}
        one.close()
        two.close()
        shows(opened(f"{url}/ui"), "This node needs a token")
