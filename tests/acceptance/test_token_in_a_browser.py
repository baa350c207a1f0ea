"""The address that `calliope ui` prints opens the page, without a further step."""

import signal

import anyio
import pytest

from calliope import Journal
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
            page.goto(printed)  # only the fragment differs, so the browser does not load the page again
            expect(heading).to_have_text("Overview")
    finally:
        machine.end()
