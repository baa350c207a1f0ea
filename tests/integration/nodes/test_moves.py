"""A killed follower, and a receptor within an event, move on each store, and on trio."""

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

import pytest

from calliope.domain import homes
from calliope.domain.reacting.moves import reporting
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers import nats, postgres
from tests.unit.replication.homes.box_office import projection, sell
from tests.unit.replication.homes.indexes import index, write
from tests.unit.replication.homes.newsletters import check_the_rest, newsletter, stop_within

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@asynccontextmanager
async def sites(store: str, request) -> AsyncIterator[tuple[MemoryNetwork, Node, Node]]:
    with ExitStack() as stack:
        urls = [str(request.getfixturevalue("tmp_path") / name) for name in ("berlin.db", "lisbon.db")]
        if store == "postgres":
            urls = [
                postgres.url_of_schema(request.getfixturevalue("postgres_url"), postgres.new_schema()) for _ in urls
            ]
        elif store == "nats":
            server = stack.enter_context(nats.own_server())
            urls = [nats.url_of_journal(server.url, nats.new_journal()) for _ in urls]
        async with (
            MemoryNetwork() as network,
            Node.open(urls[0], replica_id="berlin", transport=network.transport("berlin", address="berlin")) as berlin,
            Node.open(
                urls[1], replica_id="lisbon", transport=network.transport("lisbon", address="lisbon"), peers=["berlin"]
            ) as lisbon,
        ):
            await lisbon.sync()
            yield network, berlin, lisbon


async def _nothing(_reporter) -> None:
    pass


async def move(store: str, request, monkeypatch) -> None:
    monkeypatch.setattr(homes, "CATCH_UP_SECONDS", 120)
    monkeypatch.setattr(reporting, "MARK_ANSWERS_MAX", 3)
    async with sites(store, request) as (network, berlin, lisbon):
        await projection(berlin.journal, mails := [], home="berlin").catch_up()
        await sell(berlin, "news")
        with monkeypatch.context() as patch:  # as a kill, this leaves the offset without a mark
            patch.setattr(reporting.Reporter, "report", _nothing)
            await projection(berlin.journal, mails, home="berlin").catch_up()
        await projection(berlin.journal, mails, home="lisbon").catch_up()
        await stop_within(berlin.journal, "berlin")
        await berlin.wait_until_held("all", timeout=120)

        await (moved := projection(lisbon.journal, mails, home="lisbon")).take_over(resume=True)
        await moved.catch_up()
        assert mails == ["news"]
        await newsletter(lisbon.journal, "lisbon", print).take_over(resume=True)
        await check_the_rest(lisbon.journal, "lisbon")

        network.cut("berlin", "lisbon")
        await write(lisbon, 1)
        await write(berlin, 2)
        await index(berlin, rows := [], prefix="hall").catch_up()
        network.heal()
        await berlin.wait_until_held("all", timeout=120)
        await (moved := index(lisbon, rows, prefix="hall")).take_over(resume=True)
        await moved.catch_up()
        assert rows == [1, 2]


async def test_followers_move_on_each_event_loop(request, monkeypatch):
    await move("sqlite", request, monkeypatch)


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("store", ["postgres", "nats"])
async def test_followers_move_on_each_server(store, request, monkeypatch):
    await move(store, request, monkeypatch)
