"""A SQL store reads only some logs for a page. The page is the same however old the state is that it knows."""

from itertools import product

import pytest

from calliope import Journal
from calliope.stores.replica.log_pages import logs_of_page
from calliope.stores.replica.log_state import LogState
from calliope.stores.versioned import log_entry
from crdts import VersionVector
from tests.helpers.ended_logs import ended
from tests.unit.replication.core.replicas import change

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ENDED = ended(100)


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "journal.db"
    server = request.getfixturevalue("postgres_url")
    return f"{server}{'&' if '?' in server else '?'}schema=pages_among_many_logs"


async def test_a_page_has_what_was_added_or_deleted_since_the_known_state(url):
    names = [("a~1", 1), ("b~1", 1), ("a~1", 2), ("gone~00000007", 4), ("c~1", 1), ("a~1", 3)]
    entries = [log_entry(log_id, number, "operations", [change(number)]) for log_id, number in names]
    async with Journal.open(url) as journal:
        store = journal.store
        await store.install_snapshot(ENDED)
        states = [store._log]
        for entry in entries:
            await store.receive([entry])
            states.append(store._log)
        haves = [VersionVector(), *[state.vector for state in states]]

        async def check(kept):
            for known, have, after in product(states, haves, (0, 4)):
                page = await store._read_log(lambda log: log.page(have, after, 10**6, known))  # noqa: B023 - awaited
                expected = [each for each in kept if each in entries[after:] and each.number > have[each.log_id]]
                assert (page.entries, page.floor, page.complete) == (expected, store.floor, True)

        await check(entries)
        await store.save_states([], checkpoint=2)
        await store.forget_operations(through=2)
        await check(entries[2:])


def test_no_ended_log_is_searched_for_a_peer_or_for_a_reader_at_the_end():
    known = LogState(position=50, vector=ENDED.increment("a~1"))
    assert logs_of_page(known, ENDED, 0) == (["a~1"], 50)
    assert logs_of_page(known, VersionVector(), 48) == ([], 48)
