"""Events that share an id get commands of their own by default. A follower that has used other ids does not start."""

import json
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from uuid import NAMESPACE_URL, uuid5

import pytest

from calliope import Journal, RecordedEvent
from calliope.copying import copy_journal
from calliope.domain import CommandIdsError, ParkedEvents, Process, ProcessManager, Receptor, Send
from calliope.domain.reacting.following import Checkpoint, save_checkpoint
from calliope.domain.reacting.workers import Worker
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from tests.unit.domain.processes.billing import Bill, Ordered, rest

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[3] / "data/stored/command-ids-1.json"

KINDS = pytest.mark.parametrize("kind", ["receptor", "process"])
SHARED_IDS = pytest.mark.parametrize("event_id", ["run-1", "0123456789abcdef-7"], ids=["chosen", "of another event"])


class Gateway:
    """Carries out one command for each id, as a payment gateway does."""

    def __init__(self) -> None:
        self.by_id: dict[str, int] = {}
        self.broken: set[int] = set()

    async def __call__(self, to: str, command: Bill, /, *, command_id: str) -> None:
        self.by_id.setdefault(command_id, command.number)

    @property
    def numbers(self) -> list[int]:
        return list(self.by_id.values())

    def bill(self, order: Ordered) -> Send:
        if order.number in self.broken:
            raise KeyError("currency")
        return Send(Bill(order.number), to="gateway")

    def follower(self, kind: str, journal: Journal, **options: Any) -> Any:
        options |= {"events": Ordered, "commands": Bill, "deliver": self}
        if kind == "receptor":
            return Receptor(journal, "billing", lambda record: self.bill(record.data), **options)
        process = Process(0, lambda _: "all", lambda _, event: self.bill(event), lambda count, _: count + 1)
        return ProcessManager(journal, "billing", process, **options)

    async def catch_up(self, kind: str, journal: Journal, **options: Any) -> None:
        async with self.follower(kind, journal, **options).running():
            await rest()


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as opened:
        yield opened


async def order(journal: Journal, number: int, event_id: str | None = None) -> RecordedEvent[Ordered]:
    reply = await journal.event_stream(f"order-{number}", Ordered).persist(Ordered(number), event_id=event_id)
    return reply.records[0]


def id_of_0_7_0(kind: str, record: RecordedEvent[Ordered]) -> str:
    sender = "billing" if kind == "receptor" else "calliope:process:billing:all"
    return str(uuid5(uuid5(NAMESPACE_URL, "urn:calliope:command"), f"{sender}\0{record.id}\0{0}"))


@KINDS
@SHARED_IDS
async def test_each_stream_gets_its_command_once_also_with_two_workers(journal, kind, event_id, caplog):
    gateway = Gateway()
    for number in (1, 2, 3):
        await order(journal, number, event_id)
    async with gateway.follower(kind, journal).running():
        await gateway.catch_up(kind, journal)
    await journal.snapshots.delete_snapshots(f"calliope:{kind}:billing/checkpoint")
    await gateway.catch_up(kind, journal)
    assert gateway.numbers == [1, 2, 3]
    assert not caplog.records


@KINDS
@SHARED_IDS
async def test_with_false_the_ids_stay_and_a_warning_names_both_streams(journal, kind, event_id, caplog):
    gateway = Gateway()
    first = await order(journal, 1, event_id)
    await order(journal, 2, event_id)
    other = await order(journal, 3)
    await gateway.catch_up(kind, journal, unique_ids=False)
    assert gateway.by_id == {id_of_0_7_0(kind, first): 1, id_of_0_7_0(kind, other): 3}
    [warning] = caplog.messages
    assert all(part in warning for part in ("'order-1'", "'order-2'", "unique_ids"))


@KINDS
async def test_a_time_changes_only_the_ids_of_events_from_then_on(kind):
    gateway, now = Gateway(), [1_000_000]
    async with Journal.open("memory://", clock=lambda: now[0]) as journal:
        early = await order(journal, 1, "run-1")
        now[0] = 2_000_000
        late = await order(journal, 2, "run-1")
        await gateway.catch_up(kind, journal, unique_ids=late.timestamp)
    assert gateway.numbers == [1, 2]
    assert gateway.by_id[id_of_0_7_0(kind, early)] == 1


@KINDS
async def test_a_parked_event_is_handled_although_another_stream_has_its_id(journal, kind):
    gateway = Gateway()
    gateway.broken.add(2)
    for number, event_id in ((1, "run-1"), (2, "run-1"), (3, None)):
        await order(journal, number, event_id)
    async with gateway.follower(kind, journal).running():
        await rest()
        gateway.broken.clear()
        [parked] = await ParkedEvents(journal).all()
        await ParkedEvents(journal).retry(parked)
        await rest()
    assert gateway.numbers == ([1, 3, 2] if kind == "receptor" else [1, 2, 3])


@KINDS
async def test_a_renumbered_copy_repeats_no_reaction_and_no_command(journal, kind):
    gateway = Gateway()
    await journal.event_stream("deleted", Bill).persist([Bill(0)] * 4)
    for number in (1, 2, 3):  # a reaction has three records, so each old position leads to the next order in the copy
        await order(journal, number, "run-1")
        await gateway.catch_up(kind, journal)
    await journal.delete_stream("deleted")
    async with Journal.open("memory://") as copy:
        await copy_journal(journal, copy, renumber=True)
        await order(copy, 4)
        await gateway.catch_up(kind, copy)
        if kind == "process":
            assert (await gateway.follower(kind, copy).status("all")).state == 4
    assert gateway.numbers == [1, 2, 3, 4]


@KINDS
@pytest.mark.parametrize(
    ("value", "error", "text"),
    [
        (1, TypeError, "True, False or a datetime, not 1"),
        ("2027-02-01", TypeError, "True, False or a datetime"),
        (datetime(2027, 2, 1, tzinfo=UTC).replace(tzinfo=None), ValueError, "time zone"),
    ],
)
async def test_a_wrong_argument_is_refused(journal, kind, value, error, text):
    with pytest.raises(error, match=f"unique_ids must .*{text}"):
        Gateway().follower(kind, journal, unique_ids=value)


async def run_as_0_12_0(gateway: Gateway, kind: str, journal: Journal, **options: Any) -> None:
    """Leave what that release leaves: a checkpoint, and no note of the ids."""
    await gateway.catch_up(kind, journal, unique_ids=False, **options)
    await journal.snapshots.delete_snapshots(f"calliope:command-ids:{kind}%3Abilling")


async def assert_refused(kind: str, journal: Journal, text: str = "unique_ids=TIME", **options: Any) -> None:
    gateway = Gateway()
    await order(journal, 9)
    for _ in range(2):  # a refusal leaves nothing that lets the next start pass
        with pytest.raises(CommandIdsError, match=text):
            await gateway.catch_up(kind, journal, **options)
    assert gateway.numbers == []


@pytest.mark.parametrize(("kind", "options"), [("receptor", {}), ("receptor", {"partitions": 2}), ("process", {})])
async def test_a_follower_of_an_earlier_release_starts_only_with_the_argument(journal, kind, options):
    gateway = Gateway()
    await order(journal, 1)
    await run_as_0_12_0(gateway, kind, journal, **options)
    await assert_refused(kind, journal, **options)
    await gateway.catch_up(kind, journal, unique_ids=True, **options)
    await order(journal, 2)
    await gateway.catch_up(kind, journal, **options)
    assert gateway.numbers == [1, 9, 2]


async def test_repartition_is_refused_too(journal):
    await order(journal, 1)
    await run_as_0_12_0(Gateway(), "receptor", journal)
    with pytest.raises(CommandIdsError):
        await Gateway().follower("receptor", journal, partitions=2).repartition()


@pytest.mark.parametrize(
    ("kind", "name"), [("receptor", "billing"), ("receptor", "billing#2of4"), ("process", "billing")]
)
async def test_a_worker_that_was_killed_before_its_first_checkpoint_counts(journal, kind, name):
    note_id = f"calliope:worker:{kind}%3A{name}:{'0' * 32}"
    await journal.snapshots.save_snapshot(note_id, Worker("web-1", 17, ""), sequence_number=1)
    await assert_refused(kind, journal)


@pytest.mark.parametrize("name", ["billing#eu", "billing-2", "bill"])
async def test_the_traces_of_a_follower_with_a_similar_name_do_not_count(journal, name):
    await save_checkpoint(journal, f"calliope:receptor:{name}", Checkpoint(1, []))
    await order(journal, 1)
    await (gateway := Gateway()).catch_up("receptor", journal)
    assert gateway.numbers == [1]


@KINDS
@pytest.mark.parametrize("value", [False, datetime(2100, 1, 1, tzinfo=UTC)])
async def test_an_argument_that_changes_the_ids_cannot_be_removed(journal, kind, value):
    await Gateway().catch_up(kind, journal)
    await Gateway().catch_up(kind, journal, unique_ids=value)
    await assert_refused(kind, journal, "Pass the same value again")


PAST, FUTURE = datetime(2020, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)


@KINDS
@pytest.mark.parametrize(("first", "second"), [(PAST, PAST + DAY), (PAST, FUTURE), (FUTURE, PAST)])
async def test_a_time_cannot_move_over_events_that_may_exist(journal, kind, first, second):
    await Gateway().catch_up(kind, journal, unique_ids=first)
    await assert_refused(kind, journal, re.escape(f"fromisoformat('{first.isoformat()}')"), unique_ids=second)
    await (gateway := Gateway()).catch_up(kind, journal, unique_ids=first.astimezone(timezone(timedelta(hours=2))))
    assert gateway.numbers == [9]


@KINDS
@pytest.mark.parametrize("first", [False, FUTURE - DAY, FUTURE + DAY])
async def test_a_time_that_has_not_come_can_be_set_and_moved(journal, kind, first):
    await Gateway().catch_up(kind, journal, unique_ids=first)
    await Gateway().catch_up(kind, journal, unique_ids=FUTURE)
    await assert_refused(kind, journal, "2100-01-01", unique_ids=PAST)


@pytest.mark.parametrize("now", [PAST, FUTURE])
async def test_the_time_that_the_refusal_suggests_has_not_passed(journal, now, monkeypatch):
    monkeypatch.setattr("calliope.domain.reacting.cause_ids.system_clock", lambda: int(now.timestamp()) * 1_000_000)
    await order(journal, 1)
    await run_as_0_12_0(Gateway(), "receptor", journal)
    await assert_refused("receptor", journal, re.escape(f"such as datetime({now.year}, 1, 8, tzinfo=UTC)"))


@pytest.mark.parametrize("partitions", [1, 2])
async def test_renumbered_copies_know_that_a_receptor_has_run(journal, partitions):
    await order(journal, 1)
    await run_as_0_12_0(Gateway(), "receptor", journal, partitions=partitions)
    async with Journal.open("memory://") as copy, Journal.open("memory://") as second:
        await copy_journal(journal, copy, renumber=True)
        await copy_journal(copy, second, renumber=True)
        await assert_refused("receptor", second, partitions=partitions)


@pytest.mark.parametrize(
    ("note", "text", "options"),
    [
        ("false", "Pass the same value again", {}),
        ("time", "2020-01-01", {"unique_ids": FUTURE}),
        ("copy", "unique_ids=TIME", {}),
    ],
)
async def test_the_stored_samples_are_read(journal, note, text, options):
    sample = json.loads(SAMPLE.read_text())[note]
    payload = bytes.fromhex(sample["payload"])
    await journal.store.save_snapshot(StoredSnapshot(sample["id"], 1, StoredType(*sample["type"]), 0, payload))
    await assert_refused("receptor", journal, text, **options)
