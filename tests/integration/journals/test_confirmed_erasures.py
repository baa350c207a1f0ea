"""After a confirmed erasure, neither a snapshot nor an error has the person: on SQLite, PostgreSQL and a replica."""

import logging
from contextlib import asynccontextmanager, nullcontext
from functools import partial

import pytest

from calliope import Journal, UntypedEvent
from calliope.domain import EVERY_SITE, AtLeastOnce, JournalOffsets, Projection, ProjectionParkedError
from calliope.inspection import wait_until_forgotten
from replication.transports.memory import MemoryNetwork
from tests.helpers import postgres
from tests.unit.personal.addresses import book
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, files_with, opened
from tests.unit.personal.replicas import PATIENCE, Cluster, agree, emails, people

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]


class Killed(BaseException):
    pass


@asynccontextmanager
async def cluster_in(folder):
    async with MemoryNetwork() as network:
        yield Cluster(folder, network)


@pytest.fixture(params=["sqlite", "postgres", "replica"])
def server(request):
    return request.getfixturevalue("postgres_url") if request.param == "postgres" else request.param


@pytest.fixture
async def start(server, tmp_path, anyio_backend):
    """Opens a journal with Ada and Grace, as a new process does."""
    if server == "sqlite":
        start = partial(opened, tmp_path)
    elif server == "replica":
        async with cluster_in(tmp_path) as cluster, cluster.node("a", local=[""]) as node:
            await people(node).persist(Registered("ada", ADA))
        start = partial(cluster.journal, "a")
    else:
        url, keys = (postgres.url_of_schema(server, postgres.new_schema()) for _ in range(2))
        start = partial(Journal.open, url, keys=keys)
    async with start() as journal:
        await journal.event_stream("book", Registered).persist([Registered("ada", ADA), Registered("grace", GRACE)])
    return start


def interrupt(owner, method: str, work, kill: str = "never") -> None:
    """Do other work before the next call of a method. The caller is killed "before" or "after" that call."""
    original = getattr(owner, method)

    async def interrupted(*arguments):
        delattr(owner, method)
        await work()
        if kill != "before":
            await original(*arguments)
        if kill != "never":
            raise Killed

    setattr(owner, method, interrupted)


async def save_report(journal: Journal) -> None:
    await journal.snapshots.save_snapshot("report", ADA, sequence_number=1)
    assert (await journal.snapshots.load_snapshot("report", str)).state == ADA


async def check_no_report(start) -> None:
    async with start() as journal:
        await wait_until_forgotten(journal, "ada")
        assert await journal.snapshots.load_snapshot("report", str) is None


@pytest.mark.parametrize("kill", ["never", "before", "after"])
@pytest.mark.parametrize("is_named", [True, False])
async def test_a_first_snapshot_during_an_erasure_goes_with_the_person(start, kill, is_named):
    async with start() as journal, start() as other:
        if not is_named:
            destroy = journal.erasures.destroy
            journal.erasures.destroy = lambda key_ids, _: destroy(key_ids, None)
        interrupt(journal.keyring, "destroy", partial(save_report, other), kill)
        with nullcontext() if kill == "never" else pytest.raises(Killed):
            await journal.forget("ada")
    await check_no_report(start)


@pytest.mark.parametrize("server", ["sqlite", "postgres"], indirect=True)  # a replica's notice precedes the record
@pytest.mark.parametrize("kill", ["never", "after"])
async def test_a_snapshot_between_two_concurrent_erasures_goes_with_the_person(start, kill):
    async def overtake() -> None:
        async with start() as other:
            await other.forget("grace")
        async with start() as restarted:
            await save_report(restarted)

    async with start() as journal:
        interrupt(journal.erasures, "_record", overtake, kill)
        with nullcontext() if kill == "never" else pytest.raises(Killed):
            await journal.forget("ada")
    await check_no_report(start)
    async with start() as journal:  # an erasure of unknown people would rebuild all views
        assert None not in [each.subjects for each in await journal.erasures.after(0)]


async def test_a_snapshot_is_not_saved_with_a_new_key_after_its_last_check(start):
    async with start() as journal:
        has_forgotten = journal.keyring.has_forgotten

        async def outdated_answer() -> bool:
            answer = await has_forgotten()
            if await journal.keyring.ids_of([""]):
                await journal.forget("ada")
            return answer

        journal.keyring.has_forgotten = outdated_answer
        await journal.snapshots.save_snapshot("report", ADA, sequence_number=1)
    await check_no_report(start)


async def test_a_snapshot_during_the_erasure_of_another_replica_goes_with_the_person(tmp_path):
    async with cluster_in(tmp_path) as cluster, cluster.node("a") as a, cluster.node("b", "a") as b:
        await people(a).persist(Registered("ada", ADA))
        await emails(b, 1)
        await agree(a, b)
        interrupt(b.journal.keyring, "destroy", partial(save_report, b.journal))
        await a.journal.forget("ada")
        await a.wait_until_forgotten("ada", timeout=PATIENCE)
        assert await b.journal.snapshots.list_snapshots("report")
        assert await b.journal.snapshots.load_snapshot("report", str) is None


@pytest.mark.parametrize("keeps", [False, True])
async def test_a_parked_mail_keeps_no_address(start, keeps, tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "calliope")
    async with start() as journal:
        await journal.event_stream("moves", Moved).persist(Moved("ada", "GB"))
        target = AtLeastOnce(None, JournalOffsets(journal))
        mails = Projection("mails", journal, target, attempts=1, keeps_personal_data=keeps, home=EVERY_SITE)

        @mails.on(Moved)
        async def send(record, _) -> None:
            raise ValueError((await book(journal).load("book")).state["ada"])

        with pytest.raises(ProjectionParkedError):
            await mails.catch_up()
        stored = repr([each.data async for each in journal.records(prefix="calliope:", event_type=UntypedEvent)])
    assert "ValueError" in stored
    assert ADA not in stored + caplog.text
    assert files_with(ADA, tmp_path) == []
