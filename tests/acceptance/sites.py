"""`Site`: a new journal in memory, whose web page is open in a browser and allows changes."""

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Any

from anyio.from_thread import BlockingPortal, start_blocking_portal

from calliope import Journal
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import Tokens, serving_journal


@dataclass(frozen=True)
class Ordered:
    product: str


@dataclass
class Site:
    """A journal, and its page in a browser."""

    journal: Journal
    loop: BlockingPortal
    url: str
    page: Any
    stack: ExitStack

    def run(self, block: Any) -> None:
        """Stay inside an asynchronous block until the test ends."""
        self.stack.enter_context(self.loop.wrap_async_context_manager(block))

    def order(self, stream_id: str) -> int:
        return self.loop.call(self.journal.event_stream(stream_id, Ordered).persist, Ordered("lamp")).position

    def open(self, view: str) -> None:
        """Load the page anew, so that it remembers nothing."""
        self.page.goto("about:blank")
        self.page.goto(f"{self.url}/ui#/{view}")


@asynccontextmanager
async def _served() -> AsyncIterator[tuple[Journal, str]]:
    settings = PageSettings(allow_changes=True)
    async with (
        Journal.open("memory://") as journal,
        serving_journal(journal, "127.0.0.1:0", Tokens(admit_all=True), page=settings) as url,
    ):
        yield journal, url


@contextmanager
def new_site(page: Any) -> Iterator[Site]:
    with (
        start_blocking_portal() as loop,
        loop.wrap_async_context_manager(_served()) as (journal, url),
        ExitStack() as stack,
    ):
        yield Site(journal, loop, url, page, stack)
        page.goto("about:blank")
