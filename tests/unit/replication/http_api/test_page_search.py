"""The web page finds events, streams and processes by parts of their names."""

import pytest

from calliope import Journal, UntypedEvent
from calliope.inspection.search import names_process, streams_containing
from replication.http_api.page import event_routes
from replication.http_api.server import Access, Rights, Token
from tests.unit.replication.http_api.responses import TOKEN, page_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

UUID = "0b0c7f5e-3d0a-5c41-8f6e-5a1d92c4e7b3"


async def fill(journal):
    for stream_id, type_name, tag in (
        (f"order-{UUID}", "shop.order-placed", f"order:{UUID}"),
        (f"invoice-{UUID}", "shop.paid", "vip"),
        ("order-2", "shop.unpaid", "no-vip"),
        ("old-order-2", "shop.paid.late", "late"),
    ):
        stream = journal.event_stream(stream_id, UntypedEvent)
        await stream.persist(UntypedEvent(type_name, {}), tags=[tag], event_id=f"request-{tag}")


async def found(page, **search):
    return [event["position"] for event in (await page.get("/ui/data/events", widen=1, **search))["events"]]


@pytest.mark.parametrize(
    ("search", "positions"),
    [
        ({"stream": UUID.upper()}, [2, 1]),
        ({"stream": "order-2"}, [3]),
        ({"stream": "request-vip"}, [2]),
        ({"type": "order-placed"}, [1]),
        ({"type": "shop.paid"}, [2]),
        ({"tag": UUID}, [1]),
        ({"tag": "vip"}, [2]),
        ({"stream": UUID, "type": "paid"}, [2]),
        ({"stream": "order", "type": "paid"}, [3]),
        ({"stream": "nowhere"}, []),
    ],
)
async def test_a_text_may_be_part_of_a_name_unless_an_index_finds_it(search, positions):
    async with page_of() as page:
        await fill(page.journal)
        assert await found(page, **search) == positions


async def test_a_widened_search_continues_where_its_page_has_ended(monkeypatch):
    monkeypatch.setattr(event_routes, "EVENTS", 1)
    async with page_of() as page:
        await fill(page.journal)
        first = await page.get("/ui/data/events", widen=1, stream=UUID)
        assert ([event["position"] for event in first["events"]], first["widened"]) == ([2], ["stream"])
        assert await found(page, stream=UUID, before=first["next"]) == [1]


async def test_a_search_stays_within_the_prefix_of_its_token():
    async with page_of(Access(Token(TOKEN, Rights("read", "order-")))) as page:
        page.client.headers["Authorization"] = f"Bearer {TOKEN.decode()}"
        await fill(page.journal)
        for text, positions, streams in (
            (UUID, [1], [f"order-{UUID}"]),
            ("o", [3, 1], [f"order-{UUID}", "order-2"]),
            ("invoice-", [], []),
        ):
            assert await found(page, stream=text) == positions
            listed = await page.get("/ui/data/streams", stream=text)
            assert [each["stream_id"] for each in listed["streams"]] == streams


async def test_a_search_for_streams_pauses_when_its_time_is_over():
    async with Journal.open("memory://") as journal:
        await fill(journal)
        assert await streams_containing(journal.streams(), "-2", limit=9, seconds=-1) == ([], f"invoice-{UUID}")


@pytest.mark.parametrize(
    ("text", "process_id", "is_named"),
    [
        (f"order-{UUID}", UUID, True),
        (f"order-{UUID}", f"reservation-{UUID}", True),
        ("order-17", "17", True),
        ("order-117", "17", False),
        ("7F5E", UUID, True),
    ],
)
def test_a_process_is_found_by_the_id_of_the_stream_that_it_is_named_after(text, process_id, is_named):
    assert names_process(text, process_id) == is_named
