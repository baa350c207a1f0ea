"""The rules of an auction. They are pure, and the same at every site."""

from dataclasses import dataclass, replace

from calliope import event
from calliope.domain import Decider, Rejection

SITES = frozenset({"berlin", "lisbon", "oslo"})


@dataclass(frozen=True, order=True)
class Bid:
    """Of two bids with the same amount, the name decides, so that every site ranks them alike."""

    cents: int
    bidder: str


@dataclass(frozen=True)
class PlaceBid:
    site: str
    bid: Bid


@dataclass(frozen=True)
class Finish:
    site: str


@dataclass(frozen=True)
class DeclareWinner:
    pass


@event("auction-bid-placed")
@dataclass(frozen=True)
class BidPlaced:
    bid: Bid


@event("auction-site-finished")
@dataclass(frozen=True)
class SiteFinished:
    """A site's promise to take no further bid. It reaches each other site after all bids of this one."""

    site: str


@event("auction-winner-declared")
@dataclass(frozen=True)
class WinnerDeclared:
    bid: Bid


Command = PlaceBid | Finish | DeclareWinner
Event = BidPlaced | SiteFinished | WinnerDeclared


@dataclass(frozen=True)
class Auction:
    highest: Bid | None = None
    finished: frozenset[str] = frozenset()
    winner: Bid | None = None


def decide(command: Command, auction: Auction) -> Event | None:
    match command:
        case PlaceBid(site, bid):
            if site in auction.finished:
                raise Rejection("the auction is over")
            if auction.highest is not None and bid.cents <= auction.highest.cents:
                raise Rejection(f"the bid must be above {auction.highest.cents} cents")
            return BidPlaced(bid)
        case Finish(site) if site not in auction.finished:
            return SiteFinished(site)
        case DeclareWinner() if auction.finished >= SITES and auction.highest is not None and auction.winner is None:
            return WinnerDeclared(auction.highest)
    return None


def evolve(auction: Auction, event: Event) -> Auction:
    """Apply an event. The order of concurrent events does not matter here, so no conflict policy is needed."""
    match event:
        case BidPlaced(bid):
            return replace(auction, highest=max(bid, auction.highest or bid))
        case SiteFinished(site):
            return replace(auction, finished=auction.finished | {site})
        case WinnerDeclared(bid):
            return replace(auction, winner=bid)


AUCTION = Decider[Auction, Command, Event](Auction(), decide, evolve)
