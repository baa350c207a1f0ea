"""The promises of a replica's store about its log: whole entries, in order and without gaps in their numbers."""
# ruff: noqa: D102 - the name of a test is a sentence

import anyio
import msgspec
import pytest
from anyio.lowlevel import checkpoint

from calliope.errors import (
    ExpectedVersionError,
    ForkedLogError,
    JournalClosedError,
    LogEntryError,
    LogGapError,
    MalformedEntryError,
    ReplicaIdInUseError,
    StreamKindError,
)
from calliope.stores.protocol import StreamSummary
from calliope.stores.record import Selection
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import ENTRY_BYTES_TARGET, LogEntry, log_entry
from calliope.testing.durable_replica_contract import DurableReplicaContract
from calliope.testing.everything import everything
from calliope.testing.log_entries import NOTHING, entries_of, events, operations, whole_log
from calliope.testing.replica_state_contract import ReplicaStateContract
from calliope.testing.requests import TIMESTAMP, append_of, writing_of
from crdts import VersionVector

__all__ = ["NOTHING", "DurableReplicaContract", "ReplicaContract", "entries_of", "events", "operations", "whole_log"]


class ReplicaContract(ReplicaStateContract):
    """Writing, receiving and reading the log, in addition to the tests of states."""

    async def test_a_new_store_holds_nothing(self, replica: ReplicaStore) -> None:
        assert isinstance(replica, ReplicaStore)
        assert (replica.log_id, replica.vector.to_dict(), replica.floor.to_dict(), replica.checkpoint) == (
            "",
            {},
            {},
            0,
        )
        assert replica.log_tail.position == 0
        page = await replica.read_log(have=NOTHING, after=0, bytes_max=1)
        assert (page.entries, page.through, page.head, page.complete) == ([], 0, 0, True)
        assert (await replica.states(limit=10), await replica.load_state("k")) == ([], None)
        assert (await replica.remembered(), (await replica.stream_version("s")).to_dict()) == ({}, {})

    async def test_operations_are_numbered_in_the_log_that_is_used(self, replica: ReplicaStore) -> None:
        with pytest.raises(ValueError, match="no log"):
            await replica.append_operations([operations()])
        await replica.use_log("berlin~1")
        assert replica.log_id == "berlin~1"
        assert await replica.append_operations([operations(1)]) == ("berlin~1", 1)
        assert await replica.append_operations([operations(2), operations(3)]) == ("berlin~1", 2)
        with pytest.raises(ValueError, match="there are no operations"):
            await replica.append_operations([])
        await replica.use_log("berlin~2")
        assert await replica.append_operations([operations(4)]) == ("berlin~2", 1)
        await replica.use_log("berlin~1")
        assert await replica.append_operations([operations(5)]) == ("berlin~1", 3)
        assert replica.vector == {"berlin~1": 3, "berlin~2": 1}
        log = await whole_log(replica)
        assert [(e.log_id, e.number, e.kind) for e in log] == [
            ("berlin~1", 1, "operations"),
            ("berlin~1", 2, "operations"),
            ("berlin~2", 1, "operations"),
            ("berlin~1", 3, "operations"),
        ]
        assert [change.counter for entry in log for change in entry.changes] == [1, 2, 3, 4, 5]
        assert all(entry.is_whole for entry in log)
        assert replica.log_tail.after(0) == list(enumerate(log, 1))
        assert await everything(replica) == []

    async def test_those_who_append_at_once_share_entries(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        places: dict[int, tuple[str, int]] = {}

        async def append(counter: int) -> None:
            places[counter] = await replica.append_operations([operations(counter)])

        async with anyio.create_task_group() as group:
            for counter in range(1, 65):
                group.start_soon(append, counter)
        log = await whole_log(replica)
        assert len(log) <= 8
        assert {c: ("berlin~1", e.number) for e in log for c in [change.counter for change in e.changes]} == places

    async def test_entries_have_about_the_size_that_is_aimed_at(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        sizes = [ENTRY_BYTES_TARGET // 3] * 7 + [ENTRY_BYTES_TARGET * 3, 1, 1]
        changes = [operations(counter, size=size) for counter, size in enumerate(sizes, 1)]
        _, number = await replica.append_operations(changes)
        log = await whole_log(replica)
        assert [len(entry.changes) for entry in log] == [2, 2, 2, 1, 1, 2]
        assert (number, [change for entry in log for change in entry.changes]) == (6, changes)

    async def test_events_are_in_the_log_and_in_their_stream(self, replica: ReplicaStore) -> None:
        request = append_of("s", b"1", b"2", kind="replicated", tags=("red",), metadata={"k": 1}, event_id="id")
        appended = await replica.append_replicated(request, writing_of())
        log_id = replica.log_id
        assert log_id.startswith("berlin~")
        assert (replica.vector.to_dict(), (await replica.stream_version("s")).to_dict()) == ({log_id: 1}, {"berlin": 2})
        (entry,) = await whole_log(replica)
        (change,) = entry.changes
        assert (entry.kind, change.writer, change.counter, change.event_id) == ("events", "berlin", 1, "id")
        assert (change.tags, change.metadata, change.timestamp) == (("red",), {"k": 1}, TIMESTAMP)
        assert [item.payload for item in change.items] == [b"1", b"2"]
        assert await everything(replica) == appended.records
        assert replica.tail.position == appended.records[-1].position
        assert replica.log_tail.after(0) == [(1, entry)]

    async def test_an_event_can_follow_all_that_the_stream_has(self, replica: ReplicaStore) -> None:
        request = append_of("s", b"1", kind="replicated")
        unread = await replica.append_replicated(request, writing_of("lisbon"))
        appended = await replica.append_replicated(request, msgspec.structs.replace(writing_of(), follows_journal=True))
        assert appended.records[0].version == appended.observed == dict(await replica.stream_version("s"))
        assert (appended.concurrent, appended.detected) == (unread.records, True)
        assert (await whole_log(replica))[-1].changes[-1].observed == unread.records[0].version
        assert await everything(replica) == [*unread.records, *appended.records]

    async def test_a_resolution_loses_no_unread_event(self, replica: ReplicaStore) -> None:
        request = append_of("s", b"1", kind="replicated")
        first = await replica.append_replicated(request, writing_of("lisbon"))
        conflict = dict(first.observed)
        resolving = msgspec.structs.replace(writing_of("berlin", conflict), resolves=conflict)
        beside = await replica.append_replicated(request, writing_of("oslo"))
        with pytest.raises(ExpectedVersionError):  # it would replace Oslo's event
            await replica.append_replicated(request, msgspec.structs.replace(resolving, follows_journal=True))
        resolution = await replica.append_replicated(request, resolving)
        assert resolution.concurrent == beside.records
        with pytest.raises(ExpectedVersionError):  # Berlin has settled the conflict
            await replica.append_replicated(request, msgspec.structs.replace(resolving, replica_id="rome"))
        assert await everything(replica) == [*first.records, *beside.records, *resolution.records]

    async def test_an_empty_page_does_not_call_the_id_of_another_kind_unused(self, replica: ReplicaStore) -> None:
        await replica.append(append_of("plain"))
        await replica.append_replicated(append_of("s", kind="replicated"), writing_of())
        for page in (
            await replica.read_stream("s", after=0, limit=1, kind="plain"),
            (await replica.read_since_snapshot("s", through=1, limit=1))[1],
            await replica.read_stream("plain", after=0, limit=1, kind="replicated"),
            await replica.read_stream("plain", after=1, limit=1),
        ):
            assert (page.records, page.is_id_unused) == ([], False)

    async def test_what_is_refused_is_not_in_the_log(self, replica: ReplicaStore) -> None:
        await replica.append(append_of("plain"))
        first = append_of("s", kind="replicated")
        await replica.append_replicated(first, writing_of(token=b"one"))
        before = (replica.vector, replica.log_tail.position, await everything(replica))
        with pytest.raises(ReplicaIdInUseError):
            await replica.append_replicated(first, writing_of(token=b"two", has_written=True))
        with pytest.raises(StreamKindError):
            await replica.append_replicated(append_of("plain", kind="replicated"), writing_of())
        with pytest.raises(StreamKindError):
            await replica.append(append_of("s"))
        refused = append_of("s", kind="replicated", expected_version=7)
        with pytest.raises(ExpectedVersionError):
            await replica.append_replicated(refused, writing_of(token=b"two"))
        assert (replica.vector, replica.log_tail.position, await everything(replica)) == before
        assert len(await whole_log(replica)) == 1

    async def test_received_entries_are_kept_and_passed_on_as_they_came(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        await replica.append_operations([operations()])
        sent = [
            *entries_of("paris~1", 1),
            log_entry("rome~1", 1, "events", [events("s", 1, writer="rome", count=2), events("t", 1, writer="rome")]),
            *entries_of("paris~1", 2, 3),
        ]
        await replica.receive(sent)
        assert replica.vector == {"berlin~1": 1, "paris~1": 3, "rome~1": 1}
        assert (await whole_log(replica))[1:] == sent
        assert [entry for _, entry in replica.log_tail.after(1)] == sent
        records = await everything(replica)
        assert [(r.stream_id, r.sequence_number, r.payload) for r in records] == [
            ("s", 1, b"\xa6rome 1"),
            ("s", 2, b"\xa6rome 2"),
            ("t", 1, b"\xa6rome 1"),
        ]
        assert [(record.writer, record.version) for record in records] == [
            ("rome", {"rome": 1}),
            ("rome", {"rome": 2}),
            ("rome", {"rome": 1}),
        ]
        assert await everything(replica, Selection(stream_id="s")) == records[:2]
        assert replica.tail.position == records[-1].position
        if replica.tail.covers(0):  # a store may skip records while no reader waits for them
            assert replica.tail.after(0, Selection()) == records
        assert await replica.stream("s") == StreamSummary("s", "replicated", 2)

    async def test_what_is_held_is_passed_over(self, replica: ReplicaStore) -> None:
        sent = [*entries_of("paris~1", 1, 2), log_entry("paris~1", 3, "events", [events()])]
        await replica.receive(sent)
        await replica.receive(sent)
        await replica.receive([*sent, *entries_of("paris~1", 4, 4), sent[0]])
        await replica.receive([])
        assert [entry.number for entry in await whole_log(replica)] == [1, 2, 3, 4]
        assert len(await everything(replica)) == 1
        assert replica.log_tail.position == 4

    @pytest.mark.parametrize(
        ("bad", "error"),
        [
            (entries_of("paris~1", 4), LogGapError),
            (entries_of("rome~1", 2), LogGapError),
            ([log_entry("paris~1", 2, "operations", [operations(99)])], ForkedLogError),
            ([log_entry("paris~1", 2, "events", [events()])], ForkedLogError),
            ([log_entry("rome~1", 1, "operations", [operations(n)]) for n in (1, 2)], ForkedLogError),
            ([LogEntry("rome~1", 1, "operations", 1, b"\x90")], MalformedEntryError),
            ([log_entry("rome~1", 0, "operations", [operations()])], MalformedEntryError),
            ([log_entry("", 1, "operations", [operations()])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events("")])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events("a\0")])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events(count=0)])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events(counter=0)])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events(), events("x" * 513)])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events(payload=b"")])], MalformedEntryError),
            ([log_entry("rome~1", 1, "events", [events(payload=b"\1\2")])], MalformedEntryError),
        ],
    )
    async def test_what_is_wrong_is_refused_with_all_that_came_with_it(
        self, replica: ReplicaStore, bad: list[LogEntry], error: type[LogEntryError]
    ) -> None:
        await replica.receive(entries_of("paris~1", 1, 2))
        good = log_entry("vienna~1", 1, "events", [events("t", writer="vienna")])
        with pytest.raises(error) as raised:
            await replica.receive([good, *bad])
        assert (raised.value.log_id, raised.value.number) == (bad[-1].log_id, bad[-1].number)
        assert replica.vector == {"paris~1": 2}
        assert (len(await whole_log(replica)), replica.log_tail.position) == (2, 2)
        assert await everything(replica) == []
        await replica.receive([good, *entries_of("paris~1", 3)])
        assert replica.vector == {"paris~1": 3, "vienna~1": 1}

    async def test_a_gap_says_which_number_would_be_next(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1, 2))
        with pytest.raises(LogGapError, match="entry 9 of log 'paris~1' does not follow") as raised:
            await replica.receive(entries_of("paris~1", 9))
        assert raised.value.expected == 3

    async def test_a_log_is_read_from_any_vector_and_in_pages_of_any_size(self, replica: ReplicaStore) -> None:
        numbers = {"a~1": 0, "b~1": 0, "c~1": 0}
        sent: list[LogEntry] = []
        for log_id in ("a~1", "b~1", "a~1", "c~1", "c~1", "a~1", "b~1", "a~1"):
            numbers[log_id] += 1
            sent += entries_of(log_id, numbers[log_id])
        await replica.receive(sent)
        for have in ({}, {"a~1": 2}, {"a~1": 4, "b~1": 1}, {"c~1": 2, "b~1": 2}, numbers, {"other~1": 5, "a~1": 99}):
            lacked = [entry for entry in sent if entry.number > have.get(entry.log_id, 0)]
            for bytes_max in (1, 100, 1_000_000):
                assert await whole_log(replica, VersionVector(have), bytes_max) == lacked
        page = await replica.read_log(have=NOTHING, after=3, bytes_max=1_000_000)
        assert (page.entries, page.through, page.head, page.complete) == (sent[3:], 8, 8, True)
        page = await replica.read_log(have=VersionVector(numbers), after=0, bytes_max=1)
        assert (page.entries, page.complete) == ([], True)

    async def test_an_entry_larger_than_a_page_is_read_alone(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        for counter in (1, 2):
            await replica.append_operations([operations(counter, size=500_000)])
        page = await replica.read_log(have=NOTHING, after=0, bytes_max=1_000)
        assert ([entry.number for entry in page.entries], page.complete) == ([1], False)

    async def test_the_tail_goes_on_where_pages_end(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        seen: list[int] = []

        async def follow() -> None:
            after = 0
            while len(seen) < 60:
                page = await replica.read_log(have=NOTHING, after=after, bytes_max=300)
                seen.extend([entry.number for entry in page.entries])
                after = page.through
                if len(seen) < 60 and page.complete and replica.log_tail.covers(after):
                    await replica.log_tail.wait(after)
                    new = replica.log_tail.after(after)
                    seen.extend([entry.number for _, entry in new])
                    after = replica.log_tail.position

        with anyio.fail_after(20):
            async with anyio.create_task_group() as group:
                group.start_soon(follow)
                for counter in range(1, 61):
                    await replica.append_operations([operations(counter)])
        assert seen == list(range(1, 61))

    async def test_what_is_in_the_tail_is_announced_before_the_caller_goes_on(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        for counter in range(1, 4):
            _, number = await replica.append_operations([operations(counter)])
            assert (replica.log_tail.position, replica.vector.to_dict()) == (counter, {"berlin~1": number})
        appended = await replica.append_replicated(append_of("s", kind="replicated"), writing_of())
        assert (replica.log_tail.position, replica.tail.position) == (4, appended.records[-1].position)
        await replica.receive(entries_of("paris~1", 1))
        assert (replica.log_tail.position, replica.vector.to_dict()) == (5, {"berlin~1": 4, "paris~1": 1})

    async def test_a_stream_of_each_kind_may_have_one_id(self, replica: ReplicaStore) -> None:
        plain = await replica.append(append_of("s", b"plain"))
        await replica.receive([log_entry("paris~1", 1, "events", [events("s", count=2)])])
        replicated = (await replica.read_stream("s", after=0, limit=10, kind="replicated")).records
        assert [record.sequence_number for record in replicated] == [1, 2]
        assert (await replica.read_stream("s", after=0, limit=10, kind="plain")).records == plain
        assert (await replica.read_stream("s", after=0, limit=10)).records == plain
        assert await everything(replica) == plain + replicated
        assert await everything(replica, Selection(kind="replicated")) == replicated
        await replica.append(append_of("a"))
        summaries = await replica.streams(prefix="", after="a", limit=1)
        assert summaries == [StreamSummary("s", "plain", 1), StreamSummary("s", "replicated", 2)]
        assert [await replica.stream("s", kind=kind) for kind in ("plain", "replicated")] == summaries
        assert await replica.stream("a", kind="replicated") is None

    async def test_a_cancelled_append_of_operations_is_there_as_a_whole_or_not_at_all(
        self, replica: ReplicaStore
    ) -> None:
        await replica.use_log("berlin~1")
        for turns in range(10):
            async with anyio.create_task_group() as group:
                group.start_soon(replica.append_operations, [operations(2 * turns), operations(2 * turns + 1)])
                for _ in range(turns):
                    await checkpoint()
                group.cancel_scope.cancel()
        await replica.append_operations([operations(100)])
        log = await whole_log(replica)
        assert [entry.number for entry in log] == list(range(1, replica.vector["berlin~1"] + 1))
        counters = [change.counter for entry in log for change in entry.changes]
        assert counters[-1] == 100
        assert all((counter ^ 1) in counters for counter in counters[:-1])

    async def test_a_closed_replica_refuses_everything(self, replica: ReplicaStore) -> None:
        await replica.use_log("berlin~1")
        await replica.aclose()
        with pytest.raises(JournalClosedError):
            await replica.append_operations([operations()])
        with pytest.raises(JournalClosedError):
            await replica.receive(entries_of("paris~1", 1))
        with pytest.raises(JournalClosedError):
            await replica.read_log(have=NOTHING, after=0, bytes_max=1)
        with pytest.raises(JournalClosedError):
            await replica.log_tail.wait(0)
