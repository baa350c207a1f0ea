"""On the stores with a server too, no call starves beside a task that computes and yields."""

from dataclasses import dataclass

import pytest

from calliope import Journal
from tests.helpers import nats, postgres
from tests.helpers.computing import computing

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@dataclass
class Paid:
    cents: int


@pytest.fixture(scope="module", params=["postgres", "nats"])
def new_url(request):
    if request.param == "nats":
        with nats.server() as url:
            yield lambda: nats.url_of_journal(url, nats.new_journal(), timeout=120)
    else:
        url = request.getfixturevalue("postgres_url")
        yield lambda: postgres.url_of_schema(url, postgres.new_schema())


async def test_a_journal_opens_writes_reads_and_closes(new_url):
    url = new_url()
    async with computing(), Journal.open(url) as reader, Journal.open(url) as writer:
        for cents in range(3):
            await writer.event_stream("order", Paid).persist(Paid(cents))
            assert await reader.event_stream("order", Paid).live_query(after=cents).run_first() == Paid(cents)
