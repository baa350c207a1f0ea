"""A real browser, for tests of web pages. `expect` waits until a page shows something."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

try:
    from playwright.sync_api import expect, sync_playwright
except ImportError:  # `opened_page` reports it
    expect = sync_playwright = None

CHROMIUM = Path("/usr/bin/chromium")

UNUSED_FEATURES = (
    # Even without a window, Chromium renders its own controls as web pages, which takes a CPU second at each start.
    "InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxAimPopup,WebUIOmniboxPopup,WebUIReloadButton",
    "SpareRendererForSitePerProcess",
    # This list replaces that of Playwright, so it repeats the features that use the network or disturb automation.
    "AimEnabled,LensOverlay,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch,Translate",
    "AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable,HttpsUpgrades,PaintHolding,ThirdPartyStoragePartitioning",
)

FLAGS = (
    f"--disable-features={','.join(UNUSED_FEATURES)}",
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)


@contextmanager
def opened_page(url: str, patience_seconds: float, **options: Any) -> Iterator[Any]:
    """Open a page in a browser during a block. An error in its console fails the test."""
    if sync_playwright is None:
        pytest.fail("this test drives a browser with playwright: `pip install playwright`")
    if not CHROMIUM.exists():
        pytest.fail(f"this test needs a browser at {CHROMIUM}: `apt-get install chromium`, as CI does")
    patience = patience_seconds * 1000
    expect.set_options(timeout=patience)
    complaints: list[str] = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=FLAGS, timeout=patience)
        try:
            page = browser.new_page(**options)
            page.set_default_timeout(patience)
            page.on("pageerror", lambda error: complaints.append(str(error)))
            page.on("console", lambda said: complaints.append(said.text) if _is_complaint(said) else None)
            page.goto(url)
            yield page
        finally:
            browser.close()
    assert complaints == []


def select(element: Any) -> None:
    """Select the text of an element, as a reader who wants to copy it."""
    element.evaluate("element => getSelection().selectAllChildren(element)")


def selected_text(page: Any) -> str:
    """Return the text that is selected on a page."""
    return page.evaluate("getSelection().toString()")


def await_answers(page: Any, url: str, count: int = 2) -> None:
    """Wait for further answers from URLs that match a pattern. A page that polls has shown all but the last one."""
    for _ in range(count):
        with page.expect_response(url):
            pass


def _is_complaint(said: Any) -> bool:
    """Return whether a console message is an error. Failed requests do not count, because the page handles them."""
    return said.type == "error" and not said.text.startswith("Failed to load resource")
