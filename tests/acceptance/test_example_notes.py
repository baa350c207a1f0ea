"""The editor of `examples/notes` in a real browser: input methods, and leaving with unsaved text."""

import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from tests.acceptance.browser import expect, opened_page
from tests.helpers.asgi_server import Server, uvicorn

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

PATIENCE_SECONDS = 60.0

WOULD_ASK = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"


@pytest.fixture
def server(tmp_path) -> Iterator[Server]:
    with uvicorn("examples.notes.service:app", environment={"NOTES_JOURNAL": str(tmp_path / "notes.db")}) as server:
        yield server


def connected(page: Any) -> Any:
    """Return the text area as soon as the page is connected."""
    expect(page.locator("#status")).to_have_text("connected")
    page.locator("textarea").click()
    return page.locator("textarea")


def test_a_word_is_composed_while_another_window_types(server):
    with opened_page(server.url, PATIENCE_SECONDS) as ada:
        bob = ada.context.browser.new_page()
        bob.goto(server.url)
        areas, input_method = [connected(ada), connected(bob)], ada.context.new_cdp_session(ada)
        ada.keyboard.insert_text("|")
        expect(areas[1]).to_have_value("|")
        for number, part in enumerate(["に", "にほ", "にほん"]):
            input_method.send(
                "Input.imeSetComposition", {"text": part, "selectionStart": len(part), "selectionEnd": len(part)}
            )
            expect(areas[1]).to_have_value(f"{'x' * number}|{part}")
            bob.keyboard.press("Home")
            bob.keyboard.insert_text("x")
            bob.wait_for_function(f"!({WOULD_ASK})")
            bob.get_by_label("Your name").fill(f"Bob {number}")  # it reaches Ada after the letter
            expect(ada.locator("#people")).to_contain_text(f"Bob {number}")
            areas[1].focus()
        ada.keyboard.insert_text("日本")
        ada.keyboard.insert_text("!")  # the cursor has kept its place
        for area in areas:
            expect(area).to_have_value("xxx|日本!")


def test_undo_takes_back_only_the_own_text_after_another_window_has_typed(server):
    with opened_page(server.url, PATIENCE_SECONDS) as ada:
        bob = ada.context.browser.new_page()
        bob.goto(server.url)
        areas = [connected(ada), connected(bob)]

        def both_show(text: str) -> None:
            for area in areas:
                expect(area).to_have_value(text)

        ada.keyboard.insert_text("Ada")
        both_show("Ada")
        bob.keyboard.press("Home")
        bob.keyboard.insert_text("Bob ")
        both_show("Bob Ada")
        for keys, text in (("z", "Bob "), ("z", "Bob "), ("Shift+Z", "Bob Ada"), ("z", "Bob "), ("y", "Bob Ada")):
            ada.keyboard.press(f"Control+{keys}")
            both_show(text)
        ada.keyboard.insert_text("!")  # the cursor is behind the restored text
        both_show("Bob Ada!")


def test_leaving_needs_a_confirmation_only_while_text_is_not_saved(server):
    with opened_page(server.url, PATIENCE_SECONDS) as page:
        area, asked = connected(page), []
        page.on("dialog", lambda dialog: (asked.append(dialog.type), dialog.dismiss()))
        page.keyboard.insert_text("saved")
        page.wait_for_function(f"!({WOULD_ASK})")
        os.kill(server.process.pid, signal.SIGSTOP)  # the connection still looks open
        try:
            page.keyboard.press("Backspace")
            assert page.evaluate(WOULD_ASK)
            with page.expect_event("dialog"):
                page.evaluate("setTimeout(() => location.reload())")
        finally:
            os.kill(server.process.pid, signal.SIGCONT)
        assert asked == ["beforeunload"]
        page.wait_for_function(f"!({WOULD_ASK})")
        page.reload()
        expect(area).to_have_value("save")
        assert asked == ["beforeunload"]


def test_text_that_was_typed_offline_counts_as_saved_after_the_connection_is_back(server):
    with opened_page("about:blank", PATIENCE_SECONDS) as page:
        links, is_offline = [], False
        page.route_web_socket(
            "**/notes/*", lambda link: link.close() if is_offline else links.append((link, link.connect_to_server()))
        )
        page.goto(server.url)
        connected(page)
        is_offline = True
        for end in links[0]:
            end.close()
        expect(page.locator("#status")).to_contain_text("not saved yet")
        assert not page.evaluate(WOULD_ASK)
        page.keyboard.insert_text("offline")
        assert page.evaluate(WOULD_ASK)
        is_offline = False
        page.wait_for_function(f"!({WOULD_ASK})")
        assert page.request.get(f"{server.url}/plan.txt").text() == "offline"
