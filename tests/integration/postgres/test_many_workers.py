"""What background work costs other writers: how long it keeps the lock, and whether it waits for the disk."""

from dataclasses import dataclass

import anyio
import pytest

from calliope import CalliopeError, ExpectedVersionError, Journal
from calliope.domain import JournalOffsets
from calliope.domain.reacting.leader_election import Note
from calliope.stores.notes import RENEWED_ROW
from calliope.stores.postgres.client.address import PostgresAddress
from tests.helpers.counting_proxy import counting_proxy
from tests.helpers.waiting import until
from tests.integration.postgres import statements

pytestmark = pytest.mark.anyio

WITHOUT_SYNC = "synchronous_commit = off"


@dataclass
class Paid:
    amount: int


@pytest.fixture
def proxy(url):
    with counting_proxy(url) as proxy:
        yield proxy


@pytest.fixture
async def journal(proxy):
    async with Journal.open(proxy.url) as journal:
        yield journal


def count(proxy, words):
    return sum(words in trip for trip in proxy.trips)


async def test_only_a_commit_without_any_accepted_request_does_not_wait_for_the_disk(journal, proxy):
    stream = journal.event_stream("account", Paid)

    async def refused():
        with pytest.raises(ExpectedVersionError):
            await stream.persist(Paid(2), expected_version=0)

    for _ in range(2):  # the first commit may have had no sync, so a repetition needs one
        await stream.persist(Paid(1), event_id="first")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(refused)
        tasks.start_soon(lambda: journal.snapshots.save_snapshot("account", 1, sequence_number=1))
    assert count(proxy, WITHOUT_SYNC) == 0

    await refused()
    assert count(proxy, WITHOUT_SYNC) == 1


async def test_many_repeated_requests_are_read_together(journal, proxy):
    async def persist_all():
        replies = {}

        async def persist(number):
            stream = journal.event_stream(f"account-{number}", Paid)
            replies[number] = (await stream.persist([Paid(number)] * (1 + number % 3), event_id="first")).records

        async with anyio.create_task_group() as tasks:
            for number in range(200):
                tasks.start_soon(persist, number)
        return replies

    first = await persist_all()
    proxy.reset()

    assert await persist_all() == first
    assert proxy.round_trips < 20


async def test_older_snapshots_are_deleted_with_the_commit(journal, proxy):
    snapshots, deleted = journal.snapshots, []
    for number in range(1, 4):
        await snapshots.save_snapshot("account", number, sequence_number=number)
    proxy.reset()

    async def delete(keep):
        deleted.append(await snapshots.delete_snapshots("account", keep=keep))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(lambda: snapshots.save_snapshot("account", 4, sequence_number=4))
        tasks.start_soon(delete, 2)

    assert deleted == [2]
    assert [each.sequence_number for each in await snapshots.list_snapshots("account")] == [4, 3]
    assert (count(proxy, "DELETE FROM snapshot"), count(proxy, "SAVEPOINT")) == (1, 0)


@pytest.fixture
async def offsets(journal):
    """Offsets whose next saves delete no older ones."""
    await journal.event_stream("account", Paid).persist([Paid(1)] * 9)
    offsets = JournalOffsets(journal)
    for name in ("mails", "bills"):
        await offsets.save_offset(name, 1)
    return offsets


async def test_offsets_do_not_wait_for_the_lock(offsets, url):
    with PostgresAddress.parse(url).connect() as holder, holder.transaction():
        holder.execute("SELECT FROM journal FOR UPDATE")
        async with anyio.create_task_group() as tasks:
            for name, position in [("mails", 2), ("bills", 3), ("mails", 2)]:
                tasks.start_soon(offsets.save_offset, name, position)

    assert (await offsets.load_offset("mails"), await offsets.load_offset("bills")) == (2, 3)


async def test_an_offset_whose_answer_is_lost_is_saved(offsets, proxy):
    proxy.lose_answer_to("AS saved")
    await offsets.save_offset("mails", 2)

    assert await offsets.load_offset("mails") == 2


async def test_no_offset_is_saved_in_a_journal_that_has_gone_back(offsets, url):
    statements.of(url, "UPDATE journal SET head = 4")
    with pytest.raises(CalliopeError, match="was acknowledged"):
        await offsets.save_offset("mails", 9)

    assert statements.value_of(url, "SELECT count(*) FROM snapshot WHERE sequence_number = 9") == 0


async def test_a_renewal_waits_for_the_lock_and_then_takes_one_statement(offsets, journal, proxy, url):
    note_id, note = "calliope:turn:mails:worker", Note(1, 1, "")
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%AS saved%'"
    proxy.reset()
    async with anyio.create_task_group() as tasks:
        with PostgresAddress.parse(url).connect() as holder, holder.transaction():
            holder.execute("SELECT FROM journal FOR UPDATE")
            tasks.start_soon(lambda: journal.snapshots.save_snapshot(note_id, note, sequence_number=RENEWED_ROW))
            await until(lambda: statements.value_of(url, waiting))

    assert (await journal.snapshots.load_snapshot(note_id, Note)).state == note
    assert not count(proxy, "INSERT INTO writer")
