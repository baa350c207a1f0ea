"""With `unique_ids`, a replicated request counts once, and the manual's migration repeats no command."""

import sys
from types import ModuleType
from typing import Any

import pytest

from calliope import Journal
from calliope.domain import EVERY_SITE, Process, ProcessManager, Receptor, Repository, Send
from replication import Node
from tests.helpers.manual import programs_in
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

KINDS = pytest.mark.parametrize("kind", ["receptor", "process"])
LAST = 999


@pytest.fixture
def manual(monkeypatch: pytest.MonkeyPatch) -> Any:
    """The manual's program that migrates plain streams, as a module."""
    [program] = [each for each in programs_in("docs/replicas/migrating-streams.md") if "def migrate" in each]
    monkeypatch.setitem(sys.modules, "migration", module := ModuleType("migration"))
    exec(program.replace("asyncio.run(main())", ""), vars(module))
    return module


async def book(kind: str, journal: Journal, paid: type, booked: dict[str, int], ignored_tag: str = "") -> None:
    """Book all payments up to the last one, each command id once."""

    async def deliver(to: str, command: Any, /, *, command_id: str) -> None:
        booked.setdefault(command_id, command.cents)

    def react(record: Any) -> Send | None:
        return None if ignored_tag in record.tags else Send(record.data, to="ledger")

    def correlate(record: Any) -> str | None:
        return None if ignored_tag in record.tags else "all"

    options: Any = {"events": paid, "commands": paid, "deliver": deliver, "home": EVERY_SITE, "unique_ids": True}
    process = Process(0, correlate, lambda _, event: Send(event, to="ledger"), lambda state, _: state)
    follower = Receptor(journal, "book", react, **options)
    before = list(booked.values()).count(LAST)
    await journal.event_stream("day", paid).persist(paid(LAST))
    async with (follower if kind == "receptor" else ProcessManager(journal, "book", process, **options)).running():
        await until(lambda: list(booked.values()).count(LAST) > before)


def payments(booked: dict[str, int]) -> list[int]:
    return [cents for cents in booked.values() if cents != LAST]


@KINDS
@pytest.mark.parametrize(("ignored_tag", "expected"), [("migrated", [100, 20, 3]), ("", [100, 20, 3, 100, 20])])
async def test_only_a_site_without_the_originals_books_migrated_copies_unless_it_ignores_their_tag(
    manual, tmp_path, caplog, kind, ignored_tag, expected
):
    booked: dict[str, int] = {}
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0", local=[""]) as berlin:
        plain = Repository(berlin.journal, manual.ACCOUNT, manual.Paid, prefix="account-")
        await plain.execute("ada", manual.Paid(100))
        await plain.execute("ada", manual.Paid(20), command_id="request-2")
        await book(kind, berlin.journal, manual.Paid, booked, ignored_tag)
        for _ in range(2):
            await manual.migrate(berlin, "account-", "shared-account-")
        async with Node.open(
            tmp_path / "lisbon.db", replica_id="lisbon", peers=[berlin.address], local=["day"]
        ) as lisbon:
            await berlin.wait_until_held(2)
            shared = Repository(lisbon.journal, manual.ACCOUNT, manual.Paid, prefix="shared-account-", home="lisbon")
            await shared.execute("ada", manual.Paid(3))
            await lisbon.wait_until_held(2)
            await book(kind, berlin.journal, manual.Paid, booked, ignored_tag)
            await book(kind, lisbon.journal, manual.Paid, booked, ignored_tag)  # it derives the same ids
    assert payments(booked) == expected
    assert not caplog.records


@KINDS
@pytest.mark.parametrize("event_id", ["request-1", "0123456789abcdef-7"], ids=["chosen", "of another event"])
async def test_a_request_that_two_replicas_have_stored_counts_once(manual, tmp_path, kind, event_id):
    async def pay(node: Node) -> None:
        stream = node.journal.replicated_event_stream(
            "ada", manual.Paid, replica_id=node.replica_id, follows="observed"
        )
        await stream.persist(manual.Paid(5), event_id=event_id)

    booked: dict[str, int] = {}
    async with Node.open(tmp_path / "lisbon.db", replica_id="lisbon") as lisbon:
        await pay(lisbon)
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin", listen="127.0.0.1:0", local=["day"]) as berlin:
        await pay(berlin)
        async with Node.open(tmp_path / "lisbon.db", replica_id="lisbon", peers=[berlin.address]) as lisbon:
            await lisbon.wait_until_held(2)
        assert len(await berlin.journal.records(prefix="ada").run_collect()) == 2
        await book(kind, berlin.journal, manual.Paid, booked)
    assert payments(booked) == [5]
