"""`examples/auction`: three sites agree on one winner, and one of them announces it once."""

from contextlib import AsyncExitStack

import anyio
import httpx
import pytest

from calliope.domain import Repository
from examples.auction import site
from examples.auction.__main__ import arrival, main
from examples.auction.auction import AUCTION, SITES, Bid, BidPlaced, Event, Finish, PlaceBid, WinnerDeclared
from examples.auction.web import app_of
from replication import Node

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PATIENCE_SECONDS = 120


async def test_a_bid_from_the_site_that_was_cut_off_wins(tmp_path, capsys, caplog):
    with anyio.fail_after(PATIENCE_SECONDS):
        await main(tmp_path)
    grace, edsger = {"cents": 120, "bidder": "Grace"}, {"cents": 150, "bidder": "Edsger"}
    end = {"highest": edsger, "open_at": [], "winner": edsger}
    assert capsys.readouterr().out.splitlines() == [
        "Oslo is cut off.",
        "Ada bids 100: accepted",
        "Grace bids 120: accepted",
        "Alan bids 200: the auction is over",
        "Edsger bids 150: accepted",
        f"berlin: { {'highest': grace, 'open_at': ['oslo'], 'winner': None} }",
        f"oslo: { {'highest': edsger, 'open_at': sorted(SITES), 'winner': None} }",
        "Oslo is connected.",
        *[f"{name}: {end}" for name in sorted(SITES)],
        "announced: ['Edsger wins the clock for 150 cents']",
    ]
    assert not caplog.messages


async def test_sites_that_finish_apart_break_a_tie_alike_and_a_restart_announces_nothing_again(tmp_path, caplog):
    announcements, keys = anyio.create_memory_object_stream[str](10)

    async def announce(key: str, text: str) -> None:
        await announcements.send(text)

    with anyio.fail_after(PATIENCE_SECONDS), announcements, keys:
        for lot in ("clock", "vase"):
            async with AsyncExitStack() as stack:
                enter = stack.enter_async_context
                nodes = [
                    await enter(Node.open(tmp_path / f"{name}.db", replica_id=name, listen=listen))
                    for name, listen in (("berlin", "127.0.0.1:0"), ("lisbon", None), ("oslo", None))
                ]
                for node, bidder in zip(nodes, ("Ada", "Grace", "Alan"), strict=True):
                    auctions = await enter(site.running(node, announce))
                    await auctions.execute(lot, PlaceBid(node.replica_id, Bid(100, bidder)))
                    await auctions.execute(lot, Finish(node.replica_id))
                for node in nodes[1:]:
                    node.add_peer(nodes[0].address)
                for node in nodes:
                    await arrival(node, WinnerDeclared, 1 if lot == "clock" else 2)
                assert await keys.receive() == f"Grace wins the {lot} for 100 cents"
        assert keys.statistics().current_buffer_used == 0
    assert not caplog.messages


async def test_a_repeated_bid_counts_once_and_a_low_or_invalid_one_is_refused():
    async with Node.open("memory://", replica_id="berlin") as node:
        app = app_of("berlin", Repository(node.journal, AUCTION, Event, replica_id="berlin"))
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://berlin") as client:

            async def status(key: str, cents: int) -> int:
                offer = {"bidder": "Ada", "cents": cents}
                return (await client.post("/lots/clock/bids", json=offer, headers={"Idempotency-Key": key})).status_code

            statuses = [await status(key, cents) for key, cents in (("a", 100), ("a", 100), ("b", 100), ("c", 0))]
        assert statuses == [200, 200, 409, 422]
        assert len(await node.journal.records(types=BidPlaced).run_collect()) == 1
