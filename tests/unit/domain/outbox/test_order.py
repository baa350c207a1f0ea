"""The journal gets the rows of all streams in the order of their transactions."""

import pytest

from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed, Shop, in_journal
from tests.unit.domain.outbox.shops import interrupted

pytestmark = pytest.mark.anyio


def requests_to(journal, monkeypatch):
    """Return a list that gets the number of rows of each request."""
    sizes, append = [], journal.store.append_jointly

    async def counted(request):
        sizes.append(len(request.parts))
        return await append(request)

    monkeypatch.setattr(journal.store, "append_jointly", counted)
    return sizes


async def test_a_batch_is_one_request_in_the_order_of_its_rows(shop, journal, monkeypatch):
    shop.add("catalogue", 0, 1)
    shop.add("order", 2, 2, event_id="click")
    shop.add("catalogue", 3, event_id="click")
    sizes = requests_to(journal, monkeypatch)
    await shop.relay(journal).catch_up()
    assert (await in_journal(journal), sizes) == ([0, 1, 2, 3], [4])


@pytest.mark.slow
async def test_rows_that_the_journal_has_cost_few_further_requests(shop, journal, monkeypatch):
    shop.add("catalogue", *range(37))
    await interrupted(shop, journal, is_stored=True)
    shop.add("order", *range(37, 256))
    sizes = requests_to(journal, monkeypatch)
    await shop.relay(journal).catch_up()
    assert await in_journal(journal) == list(range(256))
    assert len(sizes) < 24


@pytest.mark.slow
@pytest.mark.parametrize("refuser", ["relay", "journal"])
@pytest.mark.parametrize("is_strict", [False, True])
async def test_later_rows_wait_for_a_parked_one_or_are_said_to_overtake_it(
    folder_in_memory, journal, caplog, refuser, is_strict
):
    shop = Shop(folder_in_memory / "shop.db", **({} if is_strict else {"strict_order": False}))
    if refuser == "relay":
        await journal.event_stream("catalogue", Placed).persist(Placed(-1))
        await journal.delete_stream("catalogue", close=True)
    else:
        await journal.replicated_event_stream("catalogue", Placed, replica_id="a", follows="observed").persist(
            Placed(-1)
        )
    relay, head = shop.relay(journal), await journal.head()
    for number, stream_id in enumerate(["order-1", "order-2", "catalogue", "order-1", "order-3"]):
        shop.add(stream_id, number)
        if number >= 3:  # one later row is in the batch of the parked row, and one in the next
            with pytest.raises(OutboxError, match="All later rows wait" if is_strict else "strict_order=False"):
                await relay.catch_up()
    assert await in_journal(journal, head) == ([0, 1] if is_strict else [0, 1, 3, 4])
    assert ("overtake" in caplog.text) != is_strict

    (row,) = await relay.parked()
    if refuser == "relay":
        await journal.reopen_stream("catalogue")
        await relay.retry(row)
    else:
        await relay.discard(row)
    await relay.catch_up()
    expected = [0, 1, 2, 3, 4] if is_strict else [0, 1, 3, 4, 2]
    assert await in_journal(journal, head) == [each for each in expected if each != 2 or refuser == "relay"]


def test_strict_order_is_a_boolean():
    with pytest.raises(TypeError, match="strict_order must be True or False, not 'no'"):
        Outbox(Placed, strict_order="no")
