"""Receptors and process managers report rejections and errors of `evolve`, and `react` learns its process."""

import gzip
import logging
from dataclasses import dataclass
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    Complete,
    Decider,
    Process,
    ProcessManager,
    Receptor,
    Rejection,
    Repository,
    Send,
    current_process_id,
)
from calliope.domain.testing import ProcessSubject, Scenario

pytestmark = pytest.mark.anyio

STORED = Path(__file__).parents[3] / "data" / "stored"


@dataclass
class Placed:
    items: list[int]


@dataclass
class Bill:
    pass


def refuse(command, state):
    raise Rejection("there is no such order")


class Messages(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self._send, self.receive = anyio.create_memory_object_stream[str](100)

    def emit(self, record):
        self._send.send_nowait(record.getMessage())

    def close(self):
        self._send.close()
        self.receive.close()
        super().close()


@pytest.fixture
def next_message():
    handler = Messages()
    logging.getLogger("calliope").addHandler(handler)
    yield handler.receive.receive
    logging.getLogger("calliope").removeHandler(handler)
    handler.close()


def manager_of(journal, react, evolve=lambda state, event: state, deliver=refuse, **options):
    process = Process([], lambda record: record.stream_id, react, evolve)
    return ProcessManager(journal, "billing", process, events=Placed, commands=Bill, deliver=deliver, **options)


@pytest.mark.parametrize("sender", ["receptor", "process", "completed process"])
async def test_a_rejection_is_logged_with_the_full_id_of_the_stream(journal: Journal, next_message, sender):
    deliver = Repository(journal, Decider(0, refuse, max), Bill, prefix="order-").execute
    send = Send(Bill(), to="order-1")
    if sender == "receptor":
        worker = Receptor(journal, "billing", lambda _: send, events=Placed, commands=Bill, deliver=deliver)
    else:
        worker = manager_of(journal, lambda *_: [send] if sender == "process" else [send, Complete()], deliver=deliver)
    await journal.event_stream("order-1", Placed).persist(Placed([]))
    async with worker.running():
        message = await next_message()
    own = "calliope:receptor:billing" if sender == "receptor" else "calliope:process:billing:order-1"
    assert message == f"{own}: Bill() to 'order-order-1' was rejected: ('there is no such order',)"


async def test_a_restarted_manager_logs_a_rejection_with_the_full_id_of_the_stream(tmp_path, next_message):
    (tmp_path / "a.db").write_bytes(gzip.decompress((STORED / "rejected-in-1.db.gz").read_bytes()))
    async with (
        Journal.open(tmp_path / "a.db") as journal,
        manager_of(journal, lambda *_: None, unique_ids=False).running(),
    ):
        assert "Bill() to 'order-1' was rejected" in await next_message()


async def test_react_learns_the_id_of_its_process(journal: Journal, next_message):
    def react(state, event):
        return Send(Bill(), to=f"bill-{current_process_id()}")

    await journal.event_stream("a:1", Placed).persist(Placed([]))
    async with manager_of(journal, react, deliver=lambda to, command, command_id: refuse(command, None)).running():
        assert "to 'bill-a:1' was rejected" in await next_message()
    subject = ProcessSubject(Process(0, str, react, lambda state, event: state), process_id="7")
    Scenario(subject).when(Placed([])).then(Send(Bill(), to="bill-7"))
    with pytest.raises(RuntimeError, match="only in a react"):
        current_process_id()


async def test_a_process_records_the_event_as_it_was_before_evolve_changed_its_list(journal: Journal):
    def evolve(state, event):
        event.items.append(0)
        return event.items

    reacted = anyio.Event()
    manager = manager_of(journal, lambda state, event: reacted.set(), evolve)
    await journal.event_stream("a", Placed).persist(Placed([1]))
    async with manager.running():
        await reacted.wait()
    assert (await manager.status("a")).state == [1, 0]


@pytest.mark.slow
async def test_a_process_never_reacts_with_a_state_that_lacks_a_stored_event(journal: Journal, next_message):
    orders, reacted, states = journal.event_stream("a", Placed), anyio.Event(), []
    await orders.persist([Placed([1]), Placed([0])])
    async with manager_of(journal, lambda state, event: None if event.items[0] else reacted.set()).running():
        await reacted.wait()
    broken = manager_of(
        journal, lambda state, event: states.append(state), lambda _, event: 1 / event.items[0], strict_order=False
    )
    async with broken.running():
        for _ in range(2):
            position = (await orders.persist(Placed([1]))).position
            while "ZeroDivisionError" not in (message := await next_message()):
                pass
            assert str(position) in message
    assert states == []
    with pytest.raises(ZeroDivisionError):
        await broken.status("a")
