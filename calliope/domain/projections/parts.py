"""`ProjectionParts`: everything that a projection consists of, after its arguments were checked."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

import anyio

from calliope.domain.projections.agreed_order import AgreedOrder
from calliope.domain.projections.batches import Batches, Patience
from calliope.domain.projections.feed import Feed
from calliope.domain.projections.handlers import Handlers
from calliope.domain.projections.lineage import DISORDERED, belongs, forgotten_in, lineage_at
from calliope.domain.projections.progress import Progress
from calliope.domain.projections.selection import ProjectionSelection, Repositories
from calliope.domain.projections.target import Target, Traceable
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.start import After, first_position
from calliope.domain.reacting.stop import Stop
from calliope.flow import Clock
from calliope.journal import Journal

View = TypeVar("View")


@dataclass
class ProjectionParts(Generic[View]):
    """The parts of a projection that its runs and rebuilds share.

    Attributes:
        name: the projection.
        journal: the journal.
        target: the view.
        handlers: the functions that handle the events.
        selection: the records that the projection reads.
        batch: the maximum number of records in one transaction.
        patience: creates the `Patience` for work that can be stopped.
        clock: measures the pauses while another process has the turn.
        after: where a new projection starts.
        log: the parked events.
        progress: how far the view has come.
        outages: waits while something is unavailable.
        repositories: their conflict policies decide which events of their aggregates count.
        lane: is locked while the view changes.
    """

    name: str
    journal: Journal
    target: Target[View]
    handlers: Handlers[View]
    selection: ProjectionSelection
    batch: int
    patience: Callable[[Stop], Patience]
    clock: Clock
    after: After
    log: FollowerLog
    progress: Progress
    outages: Outages
    repositories: Repositories
    lane: anyio.Lock = field(default_factory=anyio.Lock)

    async def feed(self, stop: Stop) -> Feed[View]:
        """Return a feed for the view, starting at its offset."""
        await self.recall_order()
        return await self._feed_into(self.target, stop, self.progress, self.lane, in_order_until=0)

    async def feed_beside(self, rebuilt: Target[View], stop: Stop, progress: Progress) -> Feed[View]:
        """Return a feed for a view that is being rebuilt while the old one is still used."""
        head, progress.forgotten = await self.journal.head(), await self.forgotten_count()
        return await self._feed_into(rebuilt, stop, progress, anyio.Lock(), in_order_until=head)

    async def recall_order(self) -> None:
        """Ask the target whether the view has concurrent events in the order of their arrival, or forgotten people."""
        forgotten, lineage = await self.forgotten_count(), await self._lineage()
        self.progress.forgotten = forgotten if lineage is None else forgotten_in(lineage)
        if lineage is not None:
            self.progress.is_disordered = False
            if lineage.endswith(DISORDERED) or self.progress.forgotten < forgotten:
                self.progress.note_disordered()

    async def forgotten_count(self) -> int:
        """Return how often people were forgotten, if the view can contain personal data."""
        return await self.journal.forgotten_count() if self.selection.has_personal_data else 0

    async def heed_forgotten(self) -> bool:
        """Have the view rebuilt whenever a person is forgotten, until cancelled; True: it has no personal data."""
        while self.selection.has_personal_data and self.journal.erasures is not None:
            await self.journal.erasures.wait(await self.forgotten_count())
            await self.recall_order()
        return True

    async def belongs(self) -> bool:
        """Return whether the view belongs to this journal and includes nothing that the journal does not contain.

        A view of an earlier version, without a lineage, is accepted if its offset fits, and then gets a lineage.
        """
        offset, lineage = await self.target.offset(self.name), await self._lineage()
        if not await belongs(self.journal, offset, lineage):
            return False
        if lineage is None and offset and isinstance(self.target, Traceable):
            adopted = await lineage_at(self.journal, offset)
            async with self.lane, self.target.transaction(self.name, offset) as transaction:
                transaction.lineage = adopted
        return True

    async def _lineage(self) -> str | None:
        return await self.target.lineage(self.name) if isinstance(self.target, Traceable) else None

    async def _feed_into(
        self, target: Target[View], stop: Stop, progress: Progress, lane: anyio.Lock, *, in_order_until: int
    ) -> Feed[View]:
        await self.log.load()
        skipped, patience = self.log.skipped, self.patience(stop)
        order = AgreedOrder(self.journal, self.selection, self.repositories, skipped, in_order_until)
        batches = Batches(self.name, target, self.handlers, skipped, patience, progress, lane, self.journal, order)
        await batches.load()
        if batches.offset == 0:
            await batches.move_to(await first_position(self.journal, self.log, self.after))
        return Feed(self.selection, batches, skipped, self.batch, stop)
