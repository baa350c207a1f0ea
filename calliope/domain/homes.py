"""Homes: the one replica that decides for an aggregate, or that runs a follower or a job.

The program names the home, and every site runs the same program. There is no election, so a home that is cut off goes
on. `aggregates/home.py` and `reacting/home.py` build on this module.
"""

import logging
from collections.abc import Callable, Mapping
from typing import NoReturn
from uuid import UUID

import anyio

from calliope.domain.errors import HomeError
from calliope.errors import JournalError
from calliope.journal import Journal
from calliope.limits import id_text
from calliope.stores.versioned import checked_replica_id
from calliope.streams.site import Site, SiteWatch

EVERY_SITE = "~every site"
"""As the `home` of a follower or a job: each replica runs its own."""

CATCH_UP_SECONDS = 5.0
"""How long a call waits for a new or restored home to catch up."""

JOIN_SECONDS = 10.0
"""How long a home may take to become a member before the other sites report it. Sites rarely start together."""

_logger = logging.getLogger(__name__)


def watch_of(journal: Journal) -> SiteWatch:
    """Return what a journal knows of its site."""
    return journal._site  # noqa: SLF001 - not for users


def checked_home(home: str | UUID | None) -> str | None:
    """Return the `home` of a follower or a job as text if it is valid; else raise `TypeError` or `ValueError`."""
    if home is not None and not isinstance(home, str | UUID):
        raise TypeError(f"home must be a replica id or EVERY_SITE, not {home!r:.100}")
    if home is None:
        return None
    return EVERY_SITE if home == EVERY_SITE else checked_replica_id(id_text(home))


def check_alone(site: Site, title: str) -> None:
    """Raise `ValueError` in a cluster, for a follower or a repeating job that has no `home`."""
    if site.is_shared:
        raise ValueError(
            f"{title} would run at every replica that starts it, also at one that is cut off. Pass home= with the id of"
            " the one replica that shall run it: where it has run so far, if it has. Or pass home=EVERY_SITE"
        )


def is_away(site: Site, home: str) -> bool:
    """Return whether a site is known to be another one than a home. A journal in memory is every home."""
    return site.replica_id not in ("", home)


async def awaited_site(watch: SiteWatch, is_settled: Callable[[Site], object], title: str) -> Site:
    """Return the site once it meets a condition, or raise `HomeError` with the reason why it is still behind."""
    await watch.current()  # an outage of the journal must raise its own error, however long that takes
    try:
        with anyio.fail_after(CATCH_UP_SECONDS):
            return await watch.wait_until(is_settled)
    except TimeoutError as error:  # with this cause, sagas and jobs wait as in an outage
        raise HomeError(f"{title} must wait for its home, and nothing was done: {watch.site.behind}") from error


async def report_missing_homes(watch: SiteWatch, homes: Mapping[str, str]) -> NoReturn:
    """Log each of these homes that is no member, and let the node report it, until cancelled.

    Args:
        watch: knows the members.
        homes: for the title of each follower or job that is left to another replica, that replica.
    """
    reported: set[str] = set()
    try:
        while True:
            await anyio.sleep(JOIN_SECONDS)
            if not homes:
                continue
            try:
                await watch.current()
            except JournalError as error:
                _logger.debug("the members cannot be read: %s", error)
            watch.awaited.update(homes)
            reports = watch.missing_homes(homes)
            for report in sorted(set(reports) - reported):
                _logger.warning("%s", report)
            reported = set(reports)
    finally:
        for title in homes:
            watch.awaited.pop(title, None)
