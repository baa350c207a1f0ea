"""`JobHomes`: decides whether a job is scheduled at this replica. Jobs are not replicated, so they need no claim."""

from functools import partial

import anyio
from anyio.abc import TaskGroup

from calliope.domain.errors import HomeError
from calliope.domain.homes import (
    EVERY_SITE,
    awaited_site,
    check_alone,
    checked_home,
    is_away,
    report_missing_homes,
    watch_of,
)
from calliope.domain.reacting.stop import Stop, Work, run_work
from calliope.journal import Journal
from calliope.runtime.waking import first_of


class JobHomes:
    """The homes of the jobs of one scheduler."""

    def __init__(self, journal: Journal) -> None:
        self._watch = watch_of(journal)
        self._away: dict[str, str] = {}

    async def is_here(self, job_id: str, home: str | None, *, repeats: bool) -> bool:
        """Return whether a job runs at this replica. `Scheduler.schedule` describes the errors."""
        title = f"job {job_id!r}"
        if home is None and repeats:
            check_alone(self._watch.site, title)
        if checked_home(home) not in (None, EVERY_SITE):
            assert home is not None
            site = await awaited_site(self._watch, lambda site: site.replica_id or not site.behind, title)
            if is_away(site, home):
                if not repeats:  # the home may never get this call
                    raise HomeError(f"jobs are not replicated: schedule {title} at its home {home!r}", home)
                self._away[title] = home
                return False
        self._away.pop(title, None)
        self._watch.awaited.pop(title, None)
        return True

    def reporting(self, work: Work) -> Work:
        """Return work that also reports the homes of repeating jobs that are no members."""

        async def run(stop: Stop, begun: anyio.Event, _tasks: TaskGroup) -> None:
            await first_of(partial(run_work, work, stop, begun), partial(report_missing_homes, self._watch, self._away))

        return run
