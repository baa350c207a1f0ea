"""A server's answer can be larger than what was stored. A leaf node drops its link if one exceeds its `max_payload`."""

import asyncio
from collections.abc import Iterator
from contextlib import aclosing, contextmanager
from functools import partial

import pytest

from calliope import Journal, StorageError
from calliope.stores.nats import NatsStore
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.subject_lists import SubjectLists
from calliope.stores.replica_store import StoredState
from calliope.testing.snapshot_contract import snapshot_of
from tests.helpers import nats
from tests.integration.nats.growing import (
    GROWING,
    LIMIT,
    NEAR_A_MIB,
    Sold,
    a_large_event_beside_a_long_version,
    content,
    large_facts,
    large_versions,
    sales,
)
from tests.integration.nats.server_requests import asked_jetstream

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

DROPPED = "Maximum Message Payload Exceeded"
MIB = 1024 * 1024


@pytest.fixture(scope="module")
def centre() -> Iterator[nats.OwnServer]:
    """With three copies of a journal, single messages come from the leader, in base64."""
    with nats.own_cluster(for_leaves=True) as cluster:
        yield cluster.servers[0]


@contextmanager
def leaf_that_keeps_its_link(centre: nats.OwnServer, **options) -> Iterator[nats.OwnServer]:
    with nats.own_leaf(centre, **options) as leaf:
        yield leaf
        assert (leaf.logged(DROPPED), centre.logged(DROPPED)) == (0, 0)


@pytest.fixture
def leaf(centre) -> Iterator[nats.OwnServer]:
    with leaf_that_keeps_its_link(centre) as server:
        yield server


@pytest.fixture
def small_leaf(centre) -> Iterator[nats.OwnServer]:
    with leaf_that_keeps_its_link(centre, account_bytes=LIMIT) as server:
        yield server


def new_url(server: nats.OwnServer) -> str:
    return nats.url_of_journal(server.url, nats.new_journal(), replicas=3)


async def write_and_open_again(grow, url: str) -> None:
    async with Journal.open(url) as journal:
        check = await grow(journal)
    async with Journal.open(url) as journal:
        await check(journal)
        await sales(journal, "later", stream_id="other").persist(Sold())


@pytest.mark.parametrize("grow", NEAR_A_MIB, ids=lambda grow: grow.__name__)
async def test_what_nearly_fills_a_message_passes_a_leaf_with_the_default_limit(leaf, grow):
    await write_and_open_again(grow, new_url(leaf))


async def test_all_that_grows_passes_a_leaf_with_a_small_limit(small_leaf):
    for grow in GROWING:
        if grow is not a_large_event_beside_a_long_version:  # one event cannot be divided
            await write_and_open_again(grow, new_url(small_leaf))


async def test_a_leaf_reads_the_events_and_states_of_a_program_at_the_centre(centre, leaf):
    name = nats.new_journal()
    async with Journal.open(nats.url_of_journal(centre.url, name, replicas=3)) as journal:
        checks = [await grow(journal) for grow in NEAR_A_MIB if grow not in (large_facts, large_versions)]
    async with Journal.open(nats.url_of_journal(leaf.url, name)) as journal:
        for check in checks:
            await check(journal)


async def test_the_setting_of_the_manual_lets_the_largest_event_pass_and_sends_the_centre_nothing_too_large(centre):
    with leaf_that_keeps_its_link(centre, more="max_payload: 2MB") as leaf:
        url, largest = new_url(leaf), Sold(content(786_000))
        async with Journal.open(url) as journal:
            await journal.store.remember("fact", content(MIB + 1))
            await sales(journal, "till").persist(largest, metadata={"note": "x" * 60_000})
        async with Journal.open(url) as journal:
            assert await sales(journal, "reader").query().run_collect() == [largest]
            assert await journal.store.remembered() == {"fact": content(MIB + 1)}


async def test_the_error_names_the_setting_if_one_event_is_too_large_for_the_leaf(centre):
    name = nats.new_journal()
    async with Journal.open(nats.url_of_journal(centre.url, name, replicas=3)) as journal:
        await journal.event_stream("scans", Sold).persist(Sold(content(786_000)), metadata={"note": "x" * 9_000})
    with nats.own_leaf(centre) as leaf:
        with pytest.raises(StorageError, match=f"If it is a leaf node that logs '{DROPPED}', raise its max_payload"):
            await Journal.open(nats.url_of_journal(leaf.url, name, timeout=5)).__aenter__()
        assert leaf.logged(DROPPED)


async def all_pages(listed, size: int = 97) -> list[str]:
    found: list[str] = []
    while len(page := await listed(found[-1] if found else "", size)) == size:
        found += page
    return found + page


async def stream_ids(journal: Journal) -> list[str]:
    async def listed(after: str, limit: int) -> list[str]:
        return [each.stream_id for each in await journal.store.streams(prefix="", after=after, limit=limit)]

    return await all_pages(listed)


async def add_streams(journal: Journal, ids: list[str]) -> None:
    await asyncio.gather(*[journal.event_stream(each, Sold).persist(Sold()) for each in ids])


@pytest.fixture
def scanned(monkeypatch) -> list[int]:
    """The number of messages in each answer to a read with a wildcard."""
    counts, read = [], NatsLog.read

    async def counted(log, subject, *arguments):
        found, left = await read(log, subject, *arguments)
        counts.extend([len(found)] if subject.endswith(">") else [])
        return found, left

    monkeypatch.setattr(NatsLog, "read", counted)
    return counts


@pytest.mark.parametrize(
    "ids",
    [
        pytest.param([f"{number:04}" for number in range(700)], id="short"),
        pytest.param([f"{number:04}".ljust(400, "<") for number in range(12)], id="escaped in JSON"),
        pytest.param([f"{number:04}".ljust(90 if number < 120 else 4, "x") for number in range(150)], id="long first"),
    ],
)
async def test_more_ids_than_fit_into_an_answer_are_listed(small_leaf, ids):
    url = new_url(small_leaf)
    async with Journal.open(url) as journal:
        await add_streams(journal, ids)
        await journal.store.save_states([StoredState(each, "T", b"1") for each in ids])
        await asyncio.gather(*[journal.store.save_snapshot(snapshot_of(each, 1, b"1")) for each in ids])
    async with Journal.open(url) as journal:
        store = journal.store

        async def keys(after: str, limit: int) -> list[str]:
            return [state.key for state in await store.states(prefix="", after=after, limit=limit)]

        assert await stream_ids(journal) == ids
        assert await all_pages(keys) == ids
        assert await all_pages(lambda after, limit: store.snapshot_ids(after=after, limit=limit)) == ids


async def test_more_facts_and_snapshots_of_one_id_than_fit_into_an_answer_are_found(small_leaf):
    async with Journal.open(new_url(small_leaf)) as journal:
        store, facts = journal.store, {f"{number:03}".ljust(100, "x"): b"1" for number in range(150)}
        await asyncio.gather(*[store.remember(name, fact) for name, fact in facts.items()])
        assert await store.remembered() == facts
        await asyncio.gather(*[store.save_snapshot(snapshot_of("cart", number, b"1")) for number in range(1, 401)])
        assert await store.load_snapshot("cart", through=999) == snapshot_of("cart", 400, b"1")
        assert await store.delete_snapshots("cart", keep=398) == 2
        assert len(await store.list_snapshots("cart")) == 398


async def test_a_long_list_reads_each_message_once_and_follows_changes(small_leaf, scanned):
    ids = [f"{number:04}" for number in range(700)]
    async with Journal.open(url := new_url(small_leaf)) as journal:
        await add_streams(journal, ids)
    async with Journal.open(url) as journal:
        scanned.clear()
        assert await stream_ids(journal) == ids
        assert sum(scanned) == len(ids)

        await add_streams(journal, ["new"])
        assert await stream_ids(journal) == [*ids, "new"]
        assert sum(scanned) < len(ids) + 9

        await asyncio.gather(*[journal.store.save_snapshot(snapshot_of(each, 1, b"1")) for each in ids])
        assert await journal.store.snapshot_ids(after="", limit=999) == ids
        await journal.store.delete_snapshots(ids[0], keep=0)
        await journal.store.save_snapshot(snapshot_of("new", 1, b"1"))
        assert await journal.store.snapshot_ids(after="", limit=999) == [*ids[1:], "new"]


async def test_a_list_that_fits_reads_no_messages_and_nor_does_any_list_at_the_centre(centre, small_leaf, scanned):
    name, ids = nats.new_journal(), [f"{number:04}" for number in range(700)]
    for server, count in [(small_leaf, 200), (centre, 700)]:
        url = nats.url_of_journal(server.url, name, replicas=3)
        async with Journal.open(url) as journal:
            await add_streams(journal, ids[:count])
        async with Journal.open(url) as journal:
            scanned.clear()
            assert await stream_ids(journal) == ids[:count]
            assert (scanned, journal.store._connection.sizes.is_behind_leaf) == ([], server is small_leaf)


async def test_a_kept_list_is_read_again_if_a_restore_has_left_as_many_other_subjects(centre, small_leaf):
    name = nats.new_journal()
    async with aclosing(await NatsStore.open(new_url(small_leaf))) as store:
        connection = store._connection
        lists = SubjectLists(NatsLog(connection, name, f"{name}.>"))
        for word in ("lost", "kept"):
            subjects = [f"{name}.{number:02}{word * 90}" for number in range(60)]
            await asked_jetstream(centre, f"STREAM.CREATE.{name}", name=name, subjects=[f"{name}.>"], allow_direct=True)
            for subject in subjects:
                await store._run(partial(connection.ask, (subject, b"1", None)))
            assert await store._run(partial(lists.matching, f"{name}.>")) == subjects
            await asked_jetstream(centre, f"STREAM.DELETE.{name}")
