"""The HTTP interface of one site. It has no login."""

from typing import Annotated, Any

from fastapi import FastAPI, Header, HTTPException, Path
from pydantic import BaseModel, Field

from calliope.domain import Rejection
from examples.auction.auction import SITES, Auction, Bid, Finish, PlaceBid
from examples.auction.site import Auctions

Lot = Annotated[str, Path(pattern="^[a-z0-9-]{1,40}$")]


class Offer(BaseModel):
    bidder: str = Field(min_length=1, max_length=100)
    cents: int = Field(gt=0, lt=10**12)


def shown(auction: Auction) -> dict[str, Any]:
    return {"highest": auction.highest, "open_at": sorted(SITES - auction.finished), "winner": auction.winner}


def app_of(site: str, auctions: Auctions) -> FastAPI:
    """Return the application of a site. No request waits for another site."""
    app = FastAPI(title=f"Auctions in {site}")

    @app.get("/lots/{lot}")
    async def show(lot: Lot) -> dict[str, Any]:
        return shown((await auctions.load(lot)).state)

    @app.post("/lots/{lot}/bids")
    async def bid(
        lot: Lot, offer: Offer, idempotency_key: Annotated[str, Header(min_length=1, max_length=100)]
    ) -> dict[str, Any]:
        command = PlaceBid(site, Bid(offer.cents, offer.bidder))
        try:
            return shown((await auctions.execute(lot, command, command_id=idempotency_key)).state)
        except Rejection as rejection:
            raise HTTPException(409, str(rejection)) from None

    @app.post("/lots/{lot}/finish")
    async def finish(lot: Lot) -> dict[str, Any]:
        return shown((await auctions.execute(lot, Finish(site))).state)

    return app
