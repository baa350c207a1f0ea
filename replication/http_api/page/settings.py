"""`PageSettings`: what the web page shows and may change."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from calliope.domain import Repository
from calliope.inspection.failing_commands import FailingCommands
from calliope.inspection.lag_search import LagSearch
from calliope.journal import Journal
from replication.http_api.answers import RefusedRequestError

__all__ = ["PageSettings"]


@dataclass(frozen=True)
class PageSettings:
    """The settings of the web page.

    Attributes:
        allow_changes: whether its users may retry and skip parked events, rebuild views, start jobs, and retry,
            cancel and skip workflows.
        aggregates: the page shows the state of these aggregates after each event.
        title: what the page calls the journal; by default its file, or its URL without a password.
        outboxes: the page shows the rows of these outboxes. Each is a database, as for `Outbox.relay`, and a table.
    """

    allow_changes: bool = False
    aggregates: Sequence[Repository[Any, Any, Any]] = field(default_factory=tuple)
    title: str = ""
    outboxes: Sequence[tuple[object, str]] = field(default=(), repr=False)  # a URL may have a password


FAILING_COMMANDS = web.AppKey("failing_commands", FailingCommands)
JOURNAL = web.AppKey("journal", Journal)
LAG_SEARCH = web.AppKey("lag_search", LagSearch)
SETTINGS = web.AppKey("page_settings", PageSettings)


def check_changes_allowed(request: web.Request) -> None:
    """Refuse a request that changes something if the page is read-only.

    Raises:
        RefusedRequestError: it is.
    """
    if not request.app[SETTINGS].allow_changes:
        raise RefusedRequestError(403, "this page is read-only: start it with --allow-changes to change something")
