"""A journal with one copy in a cluster needs only its own server, and few requests."""

import asyncio
from collections import Counter

import pytest

from calliope import Journal
from calliope.domain import Decider, Repository
from calliope.stores.nats import log
from calliope.stores.nats.client.connection import NatsConnection
from tests.helpers.nats import OwnCluster, OwnServer, new_journal, own_cluster, url_of_journal
from tests.integration.backups.shop import Bought
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

QUERIES = 20


@pytest.fixture
def requests(monkeypatch) -> Counter[str]:
    """How many requests were sent to JetStream's API, by subject."""
    sent, ask = Counter[str](), NatsConnection._asked

    def counted(self, messages, *rest):
        sent.update(subject for subject, *_ in messages if subject.startswith("$JS.API"))
        return ask(self, messages, *rest)

    monkeypatch.setattr(NatsConnection, "_asked", counted)
    return sent


async def journal_on_one_server(cluster: OwnCluster) -> tuple[str, OwnServer]:
    """Return the URL of a new journal whose streams are on the same server. The cluster chooses their places."""
    while True:
        name = new_journal()
        async with Journal.open(url_of_journal(cluster.url, name, timeout=PATIENCE_SECONDS)) as journal:
            await journal.event_stream("a", Bought).persist(Bought("first"))
        home, *others = {cluster.leader_of(name + end) for end in ("", "_notes", "_log")}
        if not others:
            return url_of_journal(home.url, name, timeout=PATIENCE_SECONDS), home


async def test_a_query_takes_one_request_until_the_stream_gets_copies(requests, monkeypatch):
    with own_cluster() as cluster:
        url = url_of_journal(cluster.url, "orders", timeout=PATIENCE_SECONDS)
        async with Journal.open(url) as journal:
            for number in range(2 * QUERIES):
                await journal.event_stream(f"s{number}", Bought).persist(Bought("first"))
        unread = iter(range(2 * QUERIES))  # the journal remembers what it has read
        monkeypatch.setattr(log, "ONLY_COPY_SECONDS", PATIENCE_SECONDS)
        async with Journal.open(url) as journal:

            async def requests_of_queries() -> int:
                requests.clear()
                for _ in range(QUERIES):
                    stream = journal.event_stream(f"s{next(unread)}", Bought)
                    assert await stream.query().run_collect() == [Bought("first")]
                return requests.total()

            assert QUERIES <= await requests_of_queries() <= 1.5 * QUERIES
            address = f"{cluster.servers[0].url}/"
            config = (await asked(address, "$JS.API.STREAM.INFO.orders", {}))["config"]
            await asked(address, "$JS.API.STREAM.UPDATE.orders", config | {"num_replicas": 3})
            await asyncio.to_thread(cluster.wait_until_current, "orders")
            journal.store._reader._log._is_only_copy_until = 0.0  # as after the real time
            assert await requests_of_queries() >= 2 * QUERIES


@pytest.mark.soak(seconds=30)
async def test_it_works_while_the_cluster_has_no_leader():
    with own_cluster() as cluster:
        url, home = await journal_on_one_server(cluster)
        question = f"$JS.API.STREAM.MSG.GET.{url.rpartition('/')[2].partition('?')[0]}"
        async with Journal.open(url) as running, asyncio.timeout(PATIENCE_SECONDS):
            for server in set(cluster.servers) - {home}:
                server.kill()
            while "error" not in await asked(f"{home.url}/", question, {"seq": 1}):  # noqa: ASYNC110 - it sends no news
                await asyncio.sleep(0.5)

            await running.event_stream("a", Bought).persist(Bought("second"), event_id="2")
            async with Journal.open(url) as started:
                await started.event_stream("a", Bought).persist(Bought("second"), event_id="2")
                await started.event_stream("b", Bought).persist(Bought("other"))
                await started.replicated_event_stream("c", Bought, replica_id="r", follows="observed").persist(
                    Bought("shared")
                )
            assert await running.event_stream("a", Bought).query().run_collect() == [Bought("first"), Bought("second")]
            assert await running.event_stream("b", Bought).version() == 1
            assert await running.event_stream("none", Bought).version() == 0


async def test_a_command_on_a_new_aggregate_takes_six_questions(url, requests):
    async with Journal.open(url) as journal:
        orders = Repository(journal, Decider(0, lambda item, _: Bought(item), lambda count, _: count + 1), Bought)
        counts = []
        for number in range(QUERIES):
            requests.clear()
            await orders.execute(f"order-{number}", "tea")
            counts.append(requests.total())
    # The read, and both kinds of streams; whether the id is closed; both kinds again for the write.
    assert min(counts) == 6  # the others include background work
