"""One site: its auctions, and the workers that finish them and announce their winners."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from calliope import RecordedEvent
from calliope.domain import EVERY_SITE, AtLeastOnce, JournalOffsets, Projection, Receptor, Repository, Send, all_stand
from examples.auction.auction import (
    AUCTION,
    Auction,
    Command,
    DeclareWinner,
    Event,
    Finish,
    SiteFinished,
    WinnerDeclared,
)
from replication import Node

ANNOUNCER = "berlin"
"""The only site that declares and announces winners. It is fixed: in a partition, each side would elect its own."""

PREFIX = "auction-"

Auctions = Repository[Auction, Command, Event]

Announce = Callable[[str, str], Awaitable[None]]
"""Gets an idempotency key and a text. After a kill it can get the same key again, and must then do nothing."""


def finishing(node: Node, auctions: Auctions) -> Receptor[SiteFinished]:
    """Return the worker that finishes an auction here when another site has, and lets one site declare the winner."""
    site = node.replica_id

    def react(record: RecordedEvent[SiteFinished]) -> list[Send]:
        lot = record.stream_id.removeprefix(PREFIX)
        commands: list[Finish | DeclareWinner] = [Finish(site)]
        if site == ANNOUNCER:
            commands.append(DeclareWinner())  # it causes no event until all sites have finished
        return [Send(command, to=lot) for command in commands]

    # The ids of its commands are made from its name. Under one name, the commands of all sites would count as one.
    name = f"finishing-{site}"
    return Receptor(
        node.journal,
        name,
        react,
        events=SiteFinished,
        commands=Finish | DeclareWinner,
        deliver=auctions.execute,
        home=EVERY_SITE,
    )


def announcing(node: Node, announce: Announce) -> Projection[Announce]:
    """Return the worker that announces each winner."""
    target = AtLeastOnce(announce, JournalOffsets(node.journal))
    projection = Projection("announcing", node.journal, target, depends_on_order=False, home=ANNOUNCER)

    @projection.on(WinnerDeclared)
    async def declared(record: RecordedEvent[WinnerDeclared], announce: Announce) -> None:
        lot, bid = record.stream_id.removeprefix(PREFIX), record.data.bid
        await announce(record.unique_id, f"{bid.bidder} wins the {lot} for {bid.cents} cents")

    return projection


@asynccontextmanager
async def running(node: Node, announce: Announce) -> AsyncIterator[Auctions]:
    """Run the workers of a site during the block, and provide its auctions."""
    auctions: Auctions = Repository(
        node.journal, AUCTION, Event, prefix=PREFIX, replica_id=node.replica_id, conflict_policy=all_stand
    )
    async with AsyncExitStack() as workers:
        await workers.enter_async_context(finishing(node, auctions).running())
        await workers.enter_async_context(announcing(node, announce).running())
        yield auctions
