"""The messages in which the NATS store keeps events, notes and snapshots: damage, leftovers and their number."""

import asyncio
from random import Random

import pytest

from calliope import (
    CorruptJournalError,
    CorruptRecordError,
    ExpectedVersionError,
    Journal,
    UntypedEvent,
)
from calliope.stores.nats import NatsStore
from calliope.stores.nats.message import FORM, Body, encoded_message, position_of
from calliope.stores.nats.snapshots import PART_BYTES
from calliope.stores.nats.streams import subjects_of
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import Selection
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from calliope.testing.snapshot_contract import snapshot_of
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked, name_in

pytestmark = pytest.mark.anyio


async def test_damage_is_reported_and_not_served(url: str) -> None:
    subjects = NatsSubjects(name_in(url))
    async with Journal.open(url) as journal:
        streams = {name: journal.event_stream(name, UntypedEvent) for name in ("bits", "gap", "elsewhere", "form")}
        for stream in streams.values():
            await stream.persist([UntypedEvent("Happened", 1), UntypedEvent("Happened", 2)])
        row = (1, 0, 0, b"", b"\x01", False)
        whole = encoded_message(Body(FORM, "bits", bytes(12), 3, [("Happened", 1)], [row]))
        damaged = bytes([*whole[:-1], whole[-1] ^ 1])
        gap = encoded_message(Body(FORM, "gap", bytes(12), 5, [("Happened", 1)], [row]))
        newer = encoded_message(Body(FORM + 1, "form", bytes(12), 3, [("Happened", 1)], [row]))
        for stream_id, message, reported in (
            ("bits", damaged, "does not match its checksum"),
            ("gap", gap, "number 3 is missing before 5"),
            ("elsewhere", whole, "is of stream 'bits', not 'elsewhere'"),
            ("form", newer, "is a message of the unknown form 2"),
        ):
            acknowledged = await asked(url, subjects.streams.of(stream_id), message)
            seen: list[object] = []
            with pytest.raises(CorruptRecordError, match=reported) as raised:
                await streams[stream_id].query().map(lambda event: event.data).run_for_each(seen.append)
            assert seen == [1, 2]
            assert raised.value.position in (None, position_of(acknowledged["seq"]))
        with pytest.raises(CorruptRecordError, match="does not match its checksum"):
            await journal.records(event_type=UntypedEvent).run_drain()
        await streams["gap"].persist(UntypedEvent("Happened", 6))
    async with Journal.open(url) as journal:
        with pytest.raises(CorruptRecordError, match="does not match its checksum"):
            await journal.event_stream("bits", UntypedEvent).persist(UntypedEvent("Happened", 3))


async def test_a_writer_killed_between_the_note_and_the_event_leaves_an_id_that_can_be_written(url: str) -> None:
    one, other = [await NatsStore.open(url) for _ in range(2)]
    claim = one._writer.claims.claim
    assert await one._crossing.run(lambda: claim("a", "id", 0)) is None  # and it is killed
    (first,) = await other.append(append_of("a", b"\x01"))
    assert await one._crossing.run(lambda: claim("b", "id", 0)) is None
    (second,) = await other.append(append_of("a", b"\x02", event_id="id"))
    (alone,) = await other.append(append_of("b", b"\x03", event_id="id"))
    assert await one.append(append_of("a", b"\x04", event_id="id")) == [second]
    assert await one.append(append_of("b", b"\x05", event_id="id", expected_version=7)) == [alone]
    assert [record.position for record in await everything(one)] == [
        record.position for record in (first, second, alone)
    ]
    await one.aclose()
    await other.aclose()


async def test_a_note_about_a_lost_message_does_not_block_writers(url: str) -> None:
    """After a restore from a backup, events may be older than the notes about them."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        store = await NatsStore.open(url)
        await store.append(append_of("a"))
        assert await store._crossing.run(lambda: store._writer.claims.claim("a", "id", 999)) is None
        (written,) = await store.append(append_of("a", b"\x02", event_id="id"))
        assert await store.append(append_of("a", b"\x03", event_id="id")) == [written]
        await store.aclose()


async def test_a_damaged_note_is_an_error_for_its_request_alone(url: str) -> None:
    store = await NatsStore.open(url)
    await asked(url, NatsSubjects(name_in(url)).of_event_id("a", "damaged"), b"\xc1")
    requests = [append_of("a", event_id=event_id) for event_id in ("damaged", "whole", None)]
    outcomes = await asyncio.gather(*map(store.append, requests), return_exceptions=True)
    assert isinstance(outcomes[0], CorruptJournalError)
    assert all(isinstance(outcome, list) for outcome in outcomes[1:])
    assert len(await everything(store)) == 2
    await store.aclose()


async def test_a_large_snapshot_that_is_replaced_or_deleted_leaves_nothing_behind(url: str) -> None:
    notes = f"{name_in(url)}_notes"
    store = await NatsStore.open(url)

    async def messages() -> object:
        state = (await asked(url, f"$JS.API.STREAM.INFO.{notes}", {}))["state"]
        assert isinstance(state, dict)
        return state["messages"]

    for filling in (b"1", b"2", b"3"):
        snapshot = snapshot_of("a", 7, filling * 3_000_000)
        await store.save_snapshot(snapshot)
        assert await store.load_snapshot("a", through=9) == snapshot
        assert await messages() == 1 + -(-3_000_000 // PART_BYTES)
    await store.delete_snapshots("a", keep=0)
    assert await messages() == 0
    await store.aclose()


async def test_a_damaged_snapshot_has_no_state(url: str) -> None:
    subjects = NatsSubjects(name_in(url))
    store = await NatsStore.open(url)
    await store.save_snapshot(snapshot_of("a", 1, bytes(3 * PART_BYTES)))
    await store.save_snapshot(snapshot_of("b", 1))
    await asked(url, subjects.of_snapshot("b", 1), b"\xc1")
    parts = await store._crossing.run(
        lambda: subjects_of(store._connection, f"{name_in(url)}_notes", subjects.of_snapshot("a", 1, "c.>"))
    )
    await asked(url, parts[1], bytes(PART_BYTES - 1) + b"\x01")
    for snapshot_id in ("a", "b"):
        found = await store.load_snapshot(snapshot_id, through=9)
        assert found is not None
        assert (found.sequence_number, found.payload) == (1, None)
    await store.aclose()


async def test_requests_of_many_callers_for_one_stream_share_messages(url: str) -> None:
    async with Journal.open(url) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        async with asyncio.TaskGroup() as group:
            for n in range(500):
                group.create_task(stream.persist(UntypedEvent("Happened", n)))
        assert [record.sequence_number for record in await stream.records().run_collect()] == list(range(1, 501))
        info = await asked(url, f"$JS.API.STREAM.INFO.{name_in(url)}", {})
        state = info["state"]
        assert isinstance(state, dict)
        assert state["messages"] <= 3


async def test_a_sequence_number_in_a_long_stream_is_found_in_a_few_requests(url: str) -> None:
    store = await NatsStore.open(url)
    random = Random(3)
    for n in range(600):  # bursts, so that numbers and messages are not in proportion
        await store.append(append_of("a" if n % 200 < 20 else "b", *[b"\x01"] * random.choice([1, 1, 30])))
    log = await everything(store, Selection(stream_id="a"))
    for after in random.sample(range(len(log)), 60):
        store._reader._places.clear()
        page = await store.read_stream("a", after=after, limit=3)
        assert page.records == log[after : after + len(page.records)] != []
    with pytest.raises(ExpectedVersionError):
        await store.append(append_of("a", expected_version=len(log) - 1))
    await store.aclose()
