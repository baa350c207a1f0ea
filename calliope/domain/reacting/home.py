"""`FollowerHome`: runs a saga, a receptor or a projection at its home only.

A follower's progress stays in one journal. Another journal would begin at the first event, and repeat every effect. So
a *claim* in the replicated stream `calliope:home:KIND:NAME` names the journal that has the progress. The first run
writes one, and `take_over` a forced one. The last forced claim counts. Without one, the oldest claim counts, because
a home on a new disk may claim before a peer brings its earlier claim back.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from operator import attrgetter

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
from calliope.domain.reacting.follower_log import FollowerKind, FollowerLog
from calliope.domain.reacting.outages import Outages, is_journal_away
from calliope.domain.reacting.start import After, first_position
from calliope.domain.reacting.stop import Stop, Work, run_work
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent, common_place
from calliope.journal import Journal
from calliope.limits import HOME_CLAIM, HOME_CLAIMS
from calliope.runtime.activity import counted
from calliope.runtime.waking import first_of
from calliope.streams.replicated_stream import ReplicatedEventStream
from calliope.streams.site import FRESH_SECONDS, Site

QUIET_SECONDS = 30.0
"""How long a follower waits for its home to catch up before the log gets a warning."""

_logger = logging.getLogger(__name__)


class FollowerHome:
    """Decides whether, and when, a follower runs on this journal.

    Args:
        journal: the follower's journal.
        kind: "process", "receptor" or "projection".
        name: the follower's name.
        home: its argument `home`.
        after: its argument `after`.

    Raises:
        TypeError, ValueError: `home` is invalid.
    """

    def __init__(self, journal: Journal, kind: FollowerKind, name: str, home: str | None, after: After) -> None:
        self._journal, self._watch = journal, watch_of(journal)
        self._kind, self._name, self._after = kind, name, after
        self._title = f"{kind} {name!r}"
        self._is_placed = checked_home(home) is not None
        self._home = "" if home in (None, EVERY_SITE) else str(home)
        self._outages = Outages(self._title, is_outage=is_journal_away)
        self._is_first = False

    def check_placed(self) -> None:
        """Raise `ValueError` if the follower is in a cluster, and its program does not say where it runs."""
        if not self._is_placed:
            check_alone(self._watch.site, self._title)

    def only(self, work: Work) -> Work:
        """Return work that idles at other replicas, and pauses while its home is behind."""
        self.check_placed()
        return partial(self._run, work) if self._home else work

    async def run(self, work: Callable[[], Awaitable[None]], stop: Stop, begun: anyio.Event) -> None:
        """Do what `only` does, for work that has its own way to stop. `stop` ends the idling."""

        async def unless_stopped(*_: object) -> None:
            if not stop.requested:
                await work()

        self.check_placed()
        await (run_work(self.only(unless_stopped), stop, begun) if self._home else work())

    async def once(self, work: Callable[[], Awaitable[None]]) -> None:
        """Do work that ends by itself, if this is the home. Raise `HomeError` if the home stays behind."""
        self.check_placed()
        if not self._home:
            return await work()
        while not self._is_away(await self._settled()):
            await self._outages.through(self._claim)
            if await self._work_until_behind(work):
                break
        return None

    async def check_here(self) -> None:
        """Raise `HomeError` at other replicas."""
        if self._home and self._is_away(await self._outages.through(self._watch.current)):
            raise HomeError(f"{self._title} runs only at its home {self._home!r}", self._home)

    async def take_over(self) -> None:
        """Claim the progress for this journal, if this is the home."""
        if self._home:
            await self._settled()
            await self._claim(is_forced=True)

    async def admit(self) -> None:
        """Wait before an effect if the first peer has just shown that this journal replaces a lost one.

        Its events can arrive before another process than the node's looks at the site again.
        """
        while self._is_first and not await self._outages.through(self._is_undisputed):  # noqa: ASYNC110 - a fact
            await anyio.sleep(FRESH_SECONDS)  # the run is paused or ended meanwhile

    async def _is_undisputed(self) -> bool:
        site = await self._watch.current(is_exact=True)
        if site.behind or await self._rival() is not None:
            return False
        self._is_first = site.is_first
        return True

    def _is_away(self, site: Site) -> bool:
        return is_away(site, self._home)

    def _may_run(self, site: Site) -> bool:
        return not site.behind and not self._is_away(site)

    @property
    def _needs_claim(self) -> bool:
        site = self._watch.site
        return site.replica_id == self._home and site.writes  # a reader can write no claim

    async def _settled(self) -> Site:
        wait = partial(awaited_site, self._watch, lambda site: self._is_away(site) or not site.behind, self._title)
        return await self._outages.through(wait)

    async def _until(self, condition: Callable[[Site], object]) -> Site:
        return await self._outages.through(partial(self._watch.wait_until, condition))

    async def _run(self, work: Work, stop: Stop, begun: anyio.Event, _tasks: TaskGroup) -> None:
        while True:
            await stop.unless_requested(partial(self._wait_for_home, begun))
            if stop.requested or await self._work_until_behind(partial(run_work, work, stop, begun)):
                return

    async def _wait_for_home(self, begun: anyio.Event) -> None:
        site = await self._outages.through(self._watch.current)
        if not self._may_run(site):
            if self._after == "now" and not self._is_away(site):  # "now" is this moment, not the end of the wait
                log = FollowerLog(self._journal, self._kind, self._name, self._outages)
                await self._outages.through(partial(first_position, self._journal, log, "now"))
            begun.set()
            await first_of(partial(self._until, self._may_run), self._report_wait)
        await self._outages.through(self._claim)

    async def _report_wait(self) -> None:
        with anyio.move_on_after(QUIET_SECONDS):
            await self._until(self._is_away)
        if not self._is_away(self._watch.site):
            _logger.warning("%s waits for its home: %s", self._title, self._watch.site.behind)
            await self._until(self._is_away)
        await report_missing_homes(self._watch, {self._title: self._home})

    async def _work_until_behind(self, work: Callable[[], Awaitable[None]]) -> bool:
        """Return True when the work has ended, or False when it was cancelled because it may no longer run."""
        has_ended = False

        async def to_the_end() -> None:
            nonlocal has_ended
            await work()
            has_ended = True

        watchers: list[Callable[[], Awaitable[object]]] = [partial(self._until, lambda site: not self._may_run(site))]
        if self._needs_claim:
            self._is_first = self._watch.site.is_first
            watchers.append(partial(self._outages.through, self._follow_claims))
        try:
            await first_of(*watchers, to_the_end)
        finally:
            self._is_first = False
        return has_ended

    def _stream(self) -> ReplicatedEventStream[UntypedEvent]:
        stream_id = f"{HOME_CLAIMS}{self._kind}:{self._name}"
        return self._journal.replicated_event_stream(stream_id, UntypedEvent, replica_id=self._home, follows="journal")

    @counted  # a hub must not close a space whose follower is about to begin
    async def _claim(self, *, is_forced: bool = False) -> None:
        if not self._needs_claim:
            return
        stream = self._stream()
        if is_forced or not await stream.version():
            await stream.persist(UntypedEvent(HOME_CLAIM, {"journal": self._journal.id, "is_forced": is_forced}))
        await self._check_claim()

    async def _follow_claims(self) -> None:
        async for _ in self._stream().live_records():
            await self._check_claim()

    async def _check_claim(self) -> None:
        if (rival := await self._rival()) is not None:
            raise HomeError(
                f"{self._title} has its progress in another journal, of replica {rival!r}. Give all sites the same"
                " home=. If it must move here, or its disk was lost, call take_over() once: it then handles the earlier"
                " events again, sends rejected commands again, and does not know which deadlines were reached"
            )

    async def _rival(self) -> str | None:
        """Return the replica id in the claim that counts, if that names another journal."""
        claim = _counting(await self._stream().records().run_collect())
        return None if claim is None or claim.data.data["journal"] == self._journal.id else claim.replica_id


def _counting(claims: Sequence[RecordedEvent[UntypedEvent]]) -> RecordedEvent[UntypedEvent] | None:
    if forced := [claim for claim in claims if claim.data.data["is_forced"]]:
        return max(forced, key=common_place)
    return min(claims, key=attrgetter("timestamp", "id"), default=None)
