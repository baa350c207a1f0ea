"""On every store: a query never skips events in silence, and a view follows a changed filter."""

from dataclasses import dataclass
from uuid import uuid4

import anyio
import pytest

from calliope import EventsRemovedError, Journal, StaleBookmarkError, StreamKindError
from calliope.domain import AtLeastOnce, DerivedStream, InMemory, JournalOffsets, Projection, ProjectionError
from calliope.streams.reading import PAGE_RECORDS_MIN
from tests.helpers import nats, postgres
from tests.helpers.waiting import until

pytestmark = pytest.mark.anyio


@dataclass
class Sold:
    number: int


SALES = [Sold(1), Sold(2), Sold(3)]


@pytest.fixture(scope="module")
def nats_url():
    with nats.server() as url:
        yield url


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def urls(request, tmp_path, anyio_backend):
    """Those of a journal and of its archive."""
    names = [f"j{uuid4().hex}" for _ in range(2)]
    if request.param == "sqlite":
        return [tmp_path / name for name in names]
    url_of = postgres.url_of_schema if request.param == "postgres" else nats.url_of_journal
    return [url_of(request.getfixturevalue(f"{request.param}_url"), name) for name in names]


@pytest.fixture
async def journal(urls):
    async with Journal.open(urls[0], archive=urls[1]) as opened:
        yield opened


async def test_a_query_beyond_the_end_is_refused_unless_it_is_a_page(journal):
    plain = journal.event_stream("plain", Sold)
    replicated = journal.replicated_event_stream("replicated", Sold, replica_id="a", follows="journal")
    await plain.persist(SALES)
    await replicated.persist(SALES)
    derived = [DerivedStream(journal, "sales", prefix="plain", event_type=Sold, interval=each) for each in (2, 3, 100)]
    for stream in (plain, replicated, *derived, *derived):  # the second time, derived streams have their marks
        for query in (stream.query, stream.live_query):
            with pytest.raises(StaleBookmarkError, match=r"after=4 is beyond the end of the stream '\w+', at number 3"):
                await query(after=4).run_first()
        assert await stream.query(after=3).run_collect() == await stream.query(4, until=9).run_collect() == []
    for query in (plain.records, plain.live_records, replicated.records, replicated.live_records, replicated.conflicts):
        with pytest.raises(StaleBookmarkError):
            await query(after=4).run_first()
    with pytest.raises(StreamKindError):
        await journal.event_stream("replicated", Sold).query(after=1).run_collect()


async def test_a_live_query_at_the_end_gets_the_next_event(journal):
    plain = journal.event_stream("plain", Sold)
    replicated = journal.replicated_event_stream("replicated", Sold, replica_id="a", follows="journal")
    derived = DerivedStream(journal, "sales", prefix="plain", event_type=Sold, interval=2)
    await plain.persist(SALES)
    await replicated.persist(SALES)
    await journal.archive(stream_id="plain")
    for query, stream, after in [
        (plain.live_records, plain, 3),
        (replicated.live_records, replicated, 3),
        (derived.live_query, plain, 4),
        (derived.live_query, plain, 5),
    ]:
        async with anyio.create_task_group() as tasks:

            async def write_when_awaited(stream=stream):
                await until(lambda: journal.store.tail.awaited)
                await stream.persist(Sold(9))

            tasks.start_soon(write_when_awaited)
            assert (await query(after).run_first()).sequence_number == after + 1


async def test_only_a_live_query_of_a_stream_without_events_is_refused(journal):
    await journal.event_stream("deleted", Sold).persist(SALES)
    await journal.delete_stream("deleted")
    for stream in (journal.event_stream("deleted", Sold), journal.replicated_event_stream("b", Sold, replica_id="a")):
        assert await stream.query(after=3).run_collect() == []
        with pytest.raises(StaleBookmarkError, match="at number 0"):
            await stream.live_query(after=3).run_first()


async def test_an_archived_stream_does_not_read_as_empty(journal, urls):
    archived, deleted = (journal.event_stream(name, Sold) for name in ("archived", "deleted"))
    await archived.persist(SALES)
    await deleted.persist(SALES)
    await journal.delete_stream("deleted", close=True)
    async with Journal.open(urls[0]) as bare:  # there is no archive yet
        assert await bare.event_stream("deleted", Sold).query().run_collect() == []
    await journal.archive(stream_id="archived", whole_streams=True)
    for source in (archived.query(), archived.records(after=2), archived.query(until=2), archived.live_query()):
        with pytest.raises(EventsRemovedError, match="'archived' was archived as a whole"):
            await source.run_first()
    for source in (archived.query(skip_removed=True), archived.query(after=3), deleted.query()):
        assert await source.run_collect() == []
    assert [each.data for each in await journal.records(prefix="archived", event_type=Sold).run_collect()] == SALES
    async with Journal.open(urls[0]) as bare:
        for name in ("archived", "deleted"):
            with pytest.raises(EventsRemovedError, match="or deleted and closed"):
                await bare.event_stream(name, Sold).query().run_collect()
        assert await bare.event_stream("new", Sold).query().run_collect() == []
    await journal.delete_stream("archived", close=True)
    assert await archived.query().run_collect() == []


@pytest.mark.parametrize("query", ["query", "live_query"])
async def test_a_stream_that_is_archived_between_two_pages_does_not_seem_to_end(journal, urls, query):
    stream = journal.event_stream("long", Sold)
    await stream.persist([Sold(number) for number in range(PAGE_RECORDS_MIN + 50)])
    seen = []

    async def read():
        async for event in getattr(stream, query)():
            if not seen:
                await journal.archive(stream_id="long", whole_streams=True)
            seen.append(event.number)

    with pytest.raises(EventsRemovedError, match="'long' was archived as a whole"), anyio.fail_after(60):
        await read()
    assert seen == list(range(PAGE_RECORDS_MIN))


async def test_a_changed_filter_rebuilds_a_view_and_stops_a_mailer(journal):
    async def run(name, target, **options):
        projection = Projection(name, journal, target, **options)
        projection.on(Sold)(lambda record, view: view.append(record.data.number))
        await projection.catch_up()

    await journal.event_stream("web", Sold).persist(Sold(1), tags="vip")
    await journal.event_stream("till", Sold).persist(Sold(2))
    view, mails = InMemory(list), AtLeastOnce([], JournalOffsets(journal))
    for options, rows in [({"prefix": "till"}, [2]), ({}, [1, 2]), ({"tags": "vip"}, [1])]:
        await run("view", view, **options)
        assert view.view == rows
    await run("mails", mails, prefix="till")
    with pytest.raises(ProjectionError, match="its earlier prefix or tags have selected other events"):
        await run("mails", mails)
