"""A receptor that moves within an event, or with other code, sends each open command once, or parks the event."""

from dataclasses import dataclass

import anyio
import pytest

from calliope import event
from calliope.domain import ParkedEvents, Receptor, Send
from calliope.domain.reacting import following
from calliope.domain.reacting.moves import reporting
from calliope.domain.reacting.moves.claims import Claims
from calliope.domain.reacting.moves.finished import load_finished
from tests.unit.replication.homes.box_office import Sold, marks_in, run_a_while, sell, settle
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@dataclass
class Mail:
    subject: str


@event("Bill")
@dataclass
class Bill:
    subject: str


@event("Invoice", aliases=["Bill"])
@dataclass
class Invoice:
    subject: str


RECEIPT, BILL, PICK = Send(Mail("receipt"), to="buyer"), Send(Bill("bill"), to="buyer"), Send(Mail("pick"), to="store")
NEWSLETTER = [Send(Mail(str(reader)), to="list") for reader in range(10)]


def sending(node, sent: list[str], commands, failing=(), classes=Mail | Bill, **options) -> Receptor:
    """Return a receptor that needs a second for each command. `commands` is a list, or a function like `react`."""

    async def deliver(to: str, command, *, command_id: str) -> None:
        await anyio.sleep(1)
        if command.subject in failing:
            raise ValueError("the mailbox is full")
        sent.append(command.subject)

    options = {"events": Sold, "commands": classes, "attempts": 1, "home": node.replica_id} | options
    react = commands if callable(commands) else lambda record: [] if record.stream_id == "hall-later" else commands
    return Receptor(node.journal, "mails", react, deliver=deliver, **options)


async def run_for(seconds: float, receptor: Receptor) -> None:
    async with receptor.running():
        await anyio.sleep(seconds)
    await settle()


async def resume(receptor: Receptor) -> None:
    await receptor.take_over(resume=True)
    await run_a_while(receptor)


async def with_parked_bill(cluster):
    """Return Lisbon, after Berlin has sent the receipt of a sale and has parked its bill."""
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "sale")
    await run_for(10, sending(berlin, [], [RECEIPT, BILL], failing=["bill"]))
    return lisbon


@pytest.mark.slow
@pytest.mark.parametrize("answers_max", [2, 100])
@in_virtual_time
async def test_stops_within_an_event_lose_no_parked_command_and_repeat_none(cluster, monkeypatch, answers_max):
    monkeypatch.setattr(reporting, "MARK_ANSWERS_MAX", answers_max)
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "news")
    mailing = sending(berlin, sent := [], NEWSLETTER, failing=["2"])
    for _ in range(2):
        await run_for(3.5, mailing)
    assert sent == [*"0134567"]
    listed = [mark.get("answered", []) for mark in await marks_in(lisbon)]
    assert (sum(map(len, listed)), max(map(len, listed))) == (8, min(4, answers_max))
    await resume(sending(lisbon, sent, NEWSLETTER))
    assert sent == [*"0134567289"]


@pytest.mark.slow
@in_virtual_time
async def test_later_runs_do_not_list_the_answers_of_a_finished_event(cluster):
    def react(record):
        return NEWSLETTER if record.stream_id == "news" else [RECEIPT] * 20

    berlin, _ = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "news")
    for seconds in (3.5, 20):
        await run_for(seconds, sending(berlin, [], react))
    assert await berlin.journal.snapshots.load_snapshot("calliope:answered:mails", list[str]) is None


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes",
    [
        {"commands": [RECEIPT]},
        {"commands": [PICK, RECEIPT, BILL]},
        {"commands": [RECEIPT, Send(BILL.command, to="accounts")]},
        {"commands": [RECEIPT, BILL], "events": Mail},
        {"commands": [RECEIPT, BILL], "prefix": "hall"},
    ],
    ids=["dropped", "shifted", "other receiver", "other class of events", "other prefix"],
)
@in_virtual_time
async def test_an_event_is_parked_until_the_code_returns_its_parked_command_again(cluster, changes):
    lisbon = await with_parked_bill(cluster)
    await resume(changed := sending(lisbon, sent := [], **changes))
    (parked,) = await (events := ParkedEvents(lisbon.journal)).all()
    assert (parked.stream_id, "no longer returns in its place" in parked.error) == ("sale", True)
    await sell(lisbon, "hall-later")  # the receptor passes the note, which the retries still need
    await events.retry(parked)
    await run_a_while(changed)
    assert (sent, [each.is_retried for each in await events.all()]) == ([], [False])
    await events.retry(parked)
    await run_a_while(sending(lisbon, sent, [RECEIPT, BILL]))
    assert (sent, await events.all()) == (["bill"], [])
    assert await load_finished(Claims(lisbon.journal, "receptor", "mails")) is None


@pytest.mark.slow
@in_virtual_time
async def test_a_command_that_was_parked_within_an_unfinished_event_is_missed_too(cluster):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "news")
    await run_for(3.5, sending(berlin, [], NEWSLETTER, failing=["2"]))
    await resume(sending(lisbon, sent := [], NEWSLETTER[:2]))
    assert (sent, len(await ParkedEvents(lisbon.journal).all())) == ([], 1)


@pytest.mark.slow
@in_virtual_time
async def test_other_data_another_stored_name_and_a_further_command_park_nothing(cluster):
    lisbon = await with_parked_bill(cluster)
    commands = [RECEIPT, Send(Invoice("invoice"), to="buyer"), PICK]
    await resume(sending(lisbon, sent := [], commands, classes=Mail | Invoice))
    assert (sent, await ParkedEvents(lisbon.journal).all()) == (["invoice"], [])


@pytest.mark.slow
@in_virtual_time
async def test_events_that_share_their_id_with_the_cause_of_a_parked_command_are_not_parked(cluster):
    def react(record):
        return Send(Mail(record.stream_id), to=record.stream_id)

    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    for name in ("audit", "hall-1", "hall-2"):
        stream = berlin.journal.replicated_event_stream(name, Sold, replica_id="berlin", follows="journal")
        await stream.persist(Sold(1), event_id="request")
    await run_for(10, sending(berlin, sent := [], react, failing=["hall-2"], prefix="hall"))
    await resume(sending(lisbon, sent, react, prefix="hall"))
    assert (sent, await ParkedEvents(lisbon.journal).all()) == (["hall-1", "hall-2"], [])


@pytest.mark.slow
@in_virtual_time
async def test_a_slow_save_at_the_stop_does_not_open_a_finished_event_again(cluster, monkeypatch):
    save = following.save_checkpoint

    async def slowly(journal, name, checkpoint) -> None:
        await anyio.sleep(2 * len(checkpoint.open_ids))  # as if a key store were slow
        await save(journal, name, checkpoint)

    monkeypatch.setattr(following, "save_checkpoint", slowly)
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "sale")
    await run_for(0.5, sending(berlin, sent := [], [RECEIPT]))
    await resume(sending(lisbon, sent, [RECEIPT]))
    assert sent == ["receipt"]
