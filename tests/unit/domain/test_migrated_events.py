"""The manual's migration copies events. A follower with side effects gets each event once, as original or as copy."""

from contextlib import asynccontextmanager

import pytest

from calliope.domain import AtLeastOnce, InMemory, JournalOffsets, Process, ProcessManager, Projection, Receptor, Send
from replication import Node
from tests.helpers.manual import module_of, program_with
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAGE = module_of(program_with("def migrate(", "docs/replicas/migrating-streams.md"))
Paid = PAGE.Paid


def receptor(journal, found, **options):
    async def deliver(to, command, *, command_id):
        found.append(command.cents)

    def react(record):
        return Send(record.data, to="mail")

    return Receptor(journal, "mails", react, events=Paid, commands=Paid, deliver=deliver, **options)


def manager(journal, found, **options):
    async def deliver(to, command, *, command_id):
        found.append(command.cents)

    process = Process(
        initial=0,
        correlate=lambda record: "all",
        react=lambda state, event: Send(event, to="mail"),
        evolve=lambda state, event: state,
    )
    return ProcessManager(journal, "mails", process, events=Paid, commands=Paid, deliver=deliver, **options)


def projection(journal, found, target=None, **options):
    mails = Projection("mails", journal, target or AtLeastOnce(None, JournalOffsets(journal)), **options)
    mails.on(Paid)(lambda record, _: found.append(record.data.cents))
    return mails


@asynccontextmanager
async def migrated(tmp_path):
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0", local=["old-"]) as node:
        await node.journal.event_stream("old-1", Paid).persist([Paid(1), Paid(2)])
        await PAGE.migrate(node, "old-", "new-")
        stream = node.journal.replicated_event_stream("new-1", Paid, replica_id="berlin", follows="journal")
        copy = await node.journal.records(prefix="new-", event_type=Paid).run_first()
        await stream.persist(Paid(3), metadata=copy.metadata)
        await stream.persist(Paid(4), tags="migrated")
        yield node


async def handled(follower, node, **options):
    found = []
    async with follower(node.journal, found, home=node.replica_id, **options).running():
        await until(lambda: 4 in found)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("follower", [receptor, manager, projection])
@pytest.mark.parametrize("prefix", ["", "new-"])
async def test_a_follower_handles_each_event_once(tmp_path, follower, prefix):
    async with migrated(tmp_path) as berlin:
        assert await handled(follower, berlin, prefix=prefix) == [1, 2, 3, 4]


@pytest.mark.slow
@pytest.mark.parametrize("follower", [receptor, manager, projection])
async def test_a_site_without_the_originals_gets_the_copies(tmp_path, follower):
    async with (
        migrated(tmp_path) as berlin,
        Node.open(tmp_path / "lisbon.db", replica_id="lisbon", peers=[berlin.address]) as lisbon,
    ):
        await lisbon.sync()
        assert await handled(follower, lisbon) == [1, 2, 3, 4]


@pytest.mark.slow
async def test_a_projection_that_asks_for_the_tag_gets_the_copies(tmp_path):
    async with migrated(tmp_path) as berlin:
        assert await handled(projection, berlin, tags="migrated") == [1, 2, 4]


async def test_a_view_is_built_from_the_copies_after_the_originals_were_deleted(tmp_path):
    async with migrated(tmp_path) as berlin:
        await berlin.journal.delete_stream("old-1")
        assert await handled(projection, berlin, target=InMemory(list)) == [1, 2, 3, 4]
