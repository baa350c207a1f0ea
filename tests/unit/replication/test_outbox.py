"""Messages that wait to be sent on one connection: limited, in order, and of any size."""

import anyio
import pytest

from calliope.stores.versioned import LogEntry
from replication.core.messages import Entries, Heartbeat
from replication.engine import outbox as outboxes
from replication.engine.outbox import OUTBOX_BYTES_MAX, SMALL_MESSAGE_BYTES, Outbox
from replication.errors import ConnectionLostError

pytestmark = pytest.mark.anyio


def of_size(size: int) -> Entries:
    return Entries((LogEntry("berlin~1", 1, "events", 0, bytes(size)),))


async def test_messages_are_handed_out_in_order():
    outbox = Outbox()
    for number in range(3):
        assert outbox.put(Heartbeat(number))
    assert [await outbox.next() for _ in range(3)] == [Heartbeat(0), Heartbeat(1), Heartbeat(2)]


async def test_a_message_larger_than_the_outbox_is_accepted_and_fills_it():
    outbox = Outbox()
    assert outbox.put(of_size(2 * OUTBOX_BYTES_MAX))
    assert not outbox.put(Heartbeat(1))
    await outbox.next()
    assert outbox.put(Heartbeat(2))
    assert await outbox.next() == Heartbeat(2)


async def test_small_messages_are_bounded_too(monkeypatch):
    monkeypatch.setattr(outboxes, "OUTBOX_BYTES_MAX", 10_000)
    outbox = Outbox()
    count = 0
    while outbox.put(Heartbeat(count)):
        count += 1
    assert count <= 10_000 // SMALL_MESSAGE_BYTES + 1


async def test_closing_ends_all_waiting_with_the_reason():
    outbox = Outbox()
    reasons: list[str] = []

    async def wait() -> None:
        try:
            await outbox.next()
        except ConnectionLostError as error:
            reasons.append(str(error))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await anyio.wait_all_tasks_blocked()
        outbox.close("enough")
    assert reasons == ["enough"]
    with pytest.raises(ConnectionLostError, match="enough"):
        await outbox.next()


async def test_only_a_small_message_that_no_other_precedes_is_passed_on():
    def pass_on(message):
        offered.append(message)
        return message != Heartbeat(1)

    outbox, offered = Outbox(), []
    for refused in (Heartbeat(1), of_size(outboxes.PASSED_BYTES_MAX)):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(outbox.next, pass_on)
            await anyio.wait_all_tasks_blocked()
            for message in (Heartbeat(0), refused, Heartbeat(2)):
                assert outbox.put(message)
        assert await outbox.next() == Heartbeat(2)
        outbox.put(Heartbeat(3))  # the sender is busy with an earlier message
        assert await outbox.next() == Heartbeat(3)
    assert offered == [Heartbeat(0), Heartbeat(1), Heartbeat(0)]
