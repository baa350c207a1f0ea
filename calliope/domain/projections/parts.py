"""`ProjectionParts`: everything that a projection consists of, after its arguments were checked."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

import anyio

from calliope.domain.projections.agreed_order import AgreedOrder
from calliope.domain.projections.batches import Batches, Patience
from calliope.domain.projections.feed import Feed
from calliope.domain.projections.handlers import Handlers
from calliope.domain.projections.selection import ProjectionSelection, Repositories
from calliope.domain.projections.stored_view import StoredView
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
        view: the target, with its offset and its lineage.
        handlers: the functions that handle the events.
        selection: the records that the projection reads.
        batch: the maximum number of records in one transaction.
        patience: creates the `Patience` for work that can be stopped.
        clock: measures the pauses while another process has the turn.
        after: where a new projection starts.
        log: the parked events.
        outages: waits while something is unavailable.
        repositories: their conflict policies decide which events of their aggregates count.
        rebuilding: is locked while this process rebuilds the view or waits for its turn to do so.
    """

    name: str
    journal: Journal
    view: StoredView[View]
    handlers: Handlers[View]
    selection: ProjectionSelection
    batch: int
    patience: Callable[[Stop], Patience]
    clock: Clock
    after: After
    log: FollowerLog
    outages: Outages
    repositories: Repositories
    rebuilding: anyio.Lock = field(default_factory=anyio.Lock)

    async def feed(self, view: StoredView[View], stop: Stop, *, in_order_until: int = 0) -> Feed[View]:
        """Return a feed that starts at the offset of the current view or of a rebuilt one.

        Args:
            view: the view.
            stop: ends the feed early.
            in_order_until: concurrent events up to this position are put in the common order.
        """
        await self.log.load()
        skipped = self.log.skipped
        order = AgreedOrder(self.journal, self.selection, self.repositories, skipped, in_order_until)
        batches = Batches(view, self.handlers, skipped, self.patience(stop), self.journal, order)
        await batches.open()
        if batches.offset == 0:
            await batches.move_to(await first_position(self.journal, self.log, self.after))
        erasures = self.selection.erasures if self.handlers.forgotten is not None else None
        return Feed(self.selection, batches, skipped, self.batch, stop, erasures)
