"""Compare a journal in memory, and one in a file or on a server, with a model that is a list."""

from collections.abc import Callable, Iterator, Sequence
from math import inf
from pathlib import Path
from typing import Any

import anyio
import pytest
from anyio.abc import TaskStatus
from hypothesis import note

from calliope import (
    ExpectedVersionError,
    IdReusedError,
    Journal,
    JournalClosedError,
    PersistReply,
    RecordedEvent,
    Source,
    StaleBookmarkError,
    StreamSummary,
)
from tests.helpers import nats, postgres
from tests.helpers.folders import folder_in_memory
from tests.property.choices import or_none
from tests.property.journal.model import (
    STREAM_IDS,
    TAGS,
    TYPES,
    Added,
    Entry,
    Event,
    LiveReader,
    Places,
    Removed,
    Request,
    any_request,
    any_span,
    entry_of,
    some_requests,
    type_name,
)
from tests.property.machines import Machine, rule, run_machine


class JournalMachine(Machine):
    """Applies the same steps to both journals and compares them with the model.

    Attributes:
        dense: whether the journal that is not in memory gives positions without holes.
    """

    dense = True

    def __init__(self) -> None:
        self.log: list[Entry] = []
        self.snapshots: dict[str, dict[int, Added | Removed]] = {}
        self.named: dict[tuple[str, str], tuple[int, int]] = {}
        self.readers: list[tuple[str, LiveReader]] = []
        self.folder = folder_in_memory()
        self.url = self.new_url(Path(self.folder.name))
        self.closing: dict[str, tuple[anyio.Event, anyio.Event]] = {}
        self.journals: dict[str, Journal] = {}
        kept = Places(dense=self.dense)
        self.places = {"memory": Places(dense=True), "file": kept, "elsewhere": kept}

    def new_url(self, folder: Path) -> str | Path:
        """Return the URL for a new journal."""
        return folder / "journal.db"

    async def end(self) -> None:
        await self.live_readers_have_seen_everything_once()
        for name in list(self.journals):
            await self._leave(name)
        await self._readers_ended(self.readers)

    async def close(self) -> None:
        for name in list(self.journals):
            await self._leave(name)
        self.folder.cleanup()

    async def _enter(self, name: str, url: str | Path) -> None:
        """Open a journal in a task of its own, because the journals close in any order."""
        must_close, is_closed = self.closing[name] = anyio.Event(), anyio.Event()

        async def keep_open(*, task_status: TaskStatus[Journal]) -> None:
            async with Journal.open(url) as journal:
                task_status.started(journal)
                await must_close.wait()
            is_closed.set()

        self.journals[name] = await self.tasks.start(keep_open)

    async def _leave(self, name: str) -> None:
        del self.journals[name]
        must_close, is_closed = self.closing.pop(name)
        must_close.set()
        await is_closed.wait()

    async def _collect(self, make: Callable[[Journal], Source[Any]]) -> list[list[Any]]:
        return [await make(journal).run_collect() for journal in self.journals.values()]

    def _of_stream(self, stream_id: str) -> list[Entry]:
        return [entry for entry in self.log if entry.stream_id == stream_id]

    # Writing.

    @rule(requests=some_requests)
    async def persist(self, requests):
        for request in requests:
            await self._persist(request, "file")

    @rule(requests=some_requests)
    async def persist_elsewhere(self, requests):
        for request in requests:
            await self._persist(request, "elsewhere" if "elsewhere" in self.journals else "file")

    async def _persist(self, request: Request, writer: str) -> None:
        version = len(self._of_stream(request.stream_id))
        expected = None if request.version_error is None else max(version + request.version_error, 0)

        async def attempt(journal: Journal) -> PersistReply[Added | Removed] | ExpectedVersionError:
            stream = journal.event_stream(request.stream_id, Event)
            try:
                return await stream.persist(
                    request.events,
                    expected_version=expected,
                    tags=request.tags,
                    metadata=request.metadata,
                    event_id=request.event_id,
                )
            except ExpectedVersionError as error:
                return error
            except IdReusedError as error:
                refused.append(journal)
                return error.reply

        refused = []
        replies = [await attempt(self.journals[name]) for name in ("memory", writer)]
        first = None if request.event_id is None else self.named.get((request.stream_id, request.event_id))
        stored = request.events if first is None else [each.event for each in self.log[first[0] : sum(first)]]
        assert len(refused) == (0 if set(map(type, request.events)) <= set(map(type, stored)) else 2)
        if first is None and expected not in (None, version):
            for error in replies:
                assert isinstance(error, ExpectedVersionError)
                assert (error.expected, error.actual, error.stream_id) == (expected, version, request.stream_id)
            return
        if first is None:
            first = (len(self.log), len(request.events))
            self._note(request, version)
            for name, reply in zip(("memory", writer), replies, strict=True):
                assert isinstance(reply, PersistReply)
                for record in reply.records:
                    self.places[name].add(record.position)
        entries = self.log[first[0] : first[0] + first[1]]
        for name, reply in zip(("memory", writer), replies, strict=True):
            assert isinstance(reply, PersistReply)
            assert self._entries_of(name, reply.records, entries) == entries
            last = (self.places[name].of(reply.position), reply.sequence_number)
            assert last == (entries[-1].position, entries[-1].sequence_number)

    def _entries_of(
        self, name: str, records: Sequence[RecordedEvent[Added | Removed]], expected: Sequence[Entry]
    ) -> list[Entry]:
        """Return the model's form of a journal's records, which should be the expected ones."""
        return [entry_of(r, e.name, self.places[name]) for r, e in zip(records, expected, strict=True)]

    def _note(self, request: Request, version: int) -> None:
        if request.event_id is not None:
            self.named[request.stream_id, request.event_id] = (len(self.log), len(request.events))
        for number, event_ in enumerate(request.events, 1):
            name = request.event_id if number == 1 else None
            place = (len(self.log) + 1, request.stream_id, version + number)
            self.log.append(Entry(*place, event_, request.tags, request.metadata, name))

    @rule(only_if=lambda self: self.log, place=range(256))
    async def persist_a_minted_id_again(self, place):
        entry = self.log[place % len(self.log)]

        async def again(journal: Journal) -> PersistReply[Added | Removed]:
            stream = journal.event_stream(entry.stream_id, Event)
            (record,) = await stream.records(entry.sequence_number - 1, entry.sequence_number).run_collect()
            return await stream.persist(type(entry.event)(99), event_id=record.id)

        for name, journal in self.journals.items():
            assert self._entries_of(name, (await again(journal)).records[:1], [entry]) == [entry]

    # Opening.

    async def begin(self, choices):
        requests, elsewhere, following = choices.several(any_request, 0, 4), choices.flip(), choices.flip()
        note(f"begin({requests=}, {elsewhere=}, {following=})")
        await self._enter("memory", "memory://")
        await self._enter("file", self.url)
        await self.persist(requests)
        if elsewhere:
            await self.open_or_close_elsewhere()
        if following:
            await self.begin_to_read_live("file", None, None, 0)

    @rule()
    async def reopen(self):
        own = [(name, reader) for name, reader in self.readers if name == "file"]
        await self._leave("file")
        await self._readers_ended(own)
        await self._enter("file", self.url)
        for _, reader in own:
            reader.start(self.tasks, self.journals["file"])

    @rule()
    async def open_or_close_elsewhere(self):
        """Open the journal a second time, as another process would, or close it there."""
        if "elsewhere" in self.journals:
            await self._leave("elsewhere")
        else:
            await self._enter("elsewhere", self.url)

    # Reading.

    @rule(stream_id=STREAM_IDS, span=any_span)
    async def query(self, stream_id, span):
        after, until = span
        if until is None and self._of_stream(stream_id):  # only a page may begin beyond the end
            after = min(after, self._of_stream(stream_id)[-1].sequence_number)
        expected = [
            entry.event
            for entry in self._of_stream(stream_id)
            if after < entry.sequence_number and (until is None or entry.sequence_number <= until)
        ]
        for found in await self._collect(lambda journal: journal.event_stream(stream_id, Event).query(after, until)):
            assert found == expected

    @rule(
        span=any_span,
        tags=[frozenset(), *TAGS],
        types=TYPES,
        prefix=["", "a", "a-", "ü", "z"],
        demand=or_none(range(1, 6)),
    )
    async def read_across_streams(self, span, tags, types, prefix, demand):
        (after, until), (asked_for, names) = span, types
        if not self.dense:
            after = min(after, len(self.log))  # the journal's end can be later than its last record
        expected = [
            entry
            for entry in self.log
            if after < entry.position
            and (until is None or entry.position <= until)
            and tags <= entry.tags
            and type_name(entry) in names
            and entry.stream_id.startswith(prefix)
        ][:demand]
        for name, journal in self.journals.items():
            position = self.places[name].position
            records = journal.records(
                position(after),
                until=None if until is None else position(until),
                tags=tags,
                types=asked_for,
                prefix=prefix,
            )
            if after > len(self.log):
                with pytest.raises(StaleBookmarkError):
                    await _limited(records, demand).run_collect()
            else:
                assert self._entries_of(name, await _limited(records, demand).run_collect(), expected) == expected

    @rule(prefix=["", "a", "a-", "ü", "z"])
    async def list_streams(self, prefix):
        ids = sorted({entry.stream_id for entry in self.log if entry.stream_id.startswith(prefix)})
        expected = [StreamSummary(stream_id, "plain", len(self._of_stream(stream_id))) for stream_id in ids]
        for found in await self._collect(lambda journal: journal.streams(prefix)):
            assert found == expected

    async def check(self):
        """Journals that are read anew hold the log."""
        for journal in (self.journals["memory"], self.journals["file"]):
            assert len(await journal.records().run_collect()) == len(self.log)

    # Reading live.

    @rule(
        only_if=lambda self: len(self.readers) < 8,
        name=["memory", "file"],
        stream_id=or_none(STREAM_IDS),
        tag=or_none(["red", "big"]),
        after=range(13),
    )
    async def begin_to_read_live(self, name, stream_id, tag, after):
        if stream_id is not None:
            after = min(after, len(self._of_stream(stream_id)))  # a later number is refused
            reader = LiveReader(
                lambda journal, place: journal.event_stream(stream_id, Event).live_records(place),
                lambda entry: entry.stream_id == stream_id,
                lambda entry: entry.sequence_number,
                after,
                after,
            )
        else:
            after = min(after, len(self.log))  # a later position is refused; see `read_across_streams`
            reader = LiveReader(
                lambda journal, position: journal.live_records(position, tags=() if tag is None else tag),
                lambda entry: tag is None or tag in entry.tags,
                lambda entry: entry.position,
                after,
                self.places[name].position(after),
            )
        self.readers.append((name, reader))
        reader.start(self.tasks, self.journals[name])

    @rule(only_if=lambda self: self.readers)
    async def live_readers_have_seen_everything_once(self):
        for name, reader in self.readers:
            expected = [entry for entry in self.log if reader.wants(entry) and reader.place_of(entry) > reader.after]
            await reader.wait_for(len(expected))
            assert reader.error is None
            assert self._entries_of(name, reader.seen, expected) == expected

    async def _readers_ended(self, readers: list[tuple[str, LiveReader]]) -> None:
        for _, reader in readers:
            await reader.wait_for(inf)
            assert isinstance(reader.error, JournalClosedError)

    # Snapshots.

    @rule(stream_id=STREAM_IDS, number=range(10), keep=or_none(range(1, 4)))
    async def save_snapshot(self, stream_id, number, keep):
        state = Added(number)

        async def save(journal: Journal) -> None:
            await journal.snapshots.save_snapshot(stream_id, state, sequence_number=number, keep=keep)

        for name in ("memory", "file"):
            await save(self.journals[name])
        saved = self.snapshots.setdefault(stream_id, {})
        saved[number] = state
        for superfluous in sorted(saved, reverse=True)[keep:] if keep is not None else ():
            del saved[superfluous]
        await self.load_snapshot(stream_id)

    @rule(stream_id=STREAM_IDS)
    async def load_snapshot(self, stream_id):
        saved = self.snapshots.get(stream_id, {})

        async def load(journal: Journal) -> tuple[Any, list[int]]:
            snapshot = await journal.snapshots.load_snapshot(stream_id, Event)
            listed = await journal.snapshots.list_snapshots(stream_id)
            return snapshot, [summary.sequence_number for summary in listed]

        for journal in self.journals.values():
            snapshot, listed = await load(journal)
            assert listed == sorted(saved, reverse=True)
            assert (snapshot and (snapshot.sequence_number, snapshot.state)) == (max(saved.items()) if saved else None)


def _limited(source: Source[Any], demand: int | None) -> Source[Any]:
    return source if demand is None else source.take(demand)


class TrioJournalMachine(JournalMachine):
    """The same on the other event loop."""

    backend = "trio"


MACHINES = [JournalMachine, TrioJournalMachine]


@pytest.fixture(scope="module")
def postgres_machine() -> Iterator[type[JournalMachine]]:
    """Provide a state machine whose journals are schemas of one server."""
    with postgres.server(waits_for_disk=False) as url:

        class PostgresMachine(JournalMachine):
            def new_url(self, folder: Path) -> str:
                return postgres.url_of_schema(url, postgres.new_schema())

        yield PostgresMachine


@pytest.fixture(scope="module")
def nats_machine() -> Iterator[type[JournalMachine]]:
    """Provide a state machine whose journals are streams of one server."""
    with nats.server() as url:

        class NatsMachine(JournalMachine):
            dense = False

            def new_url(self, folder: Path) -> str:
                return nats.url_of_journal(url, nats.new_journal())

        yield NatsMachine


def test_both_journals_behave_like_the_model():
    run_machine(JournalMachine, examples=15, steps_max=50)


@pytest.mark.soak(seconds=70)
@pytest.mark.parametrize("machine", MACHINES)
@pytest.mark.release_check
def test_both_journals_behave_like_the_model_for_long(machine):
    run_machine(machine, examples=250, steps_max=60)


@pytest.mark.soak
def test_a_journal_in_nats_behaves_like_the_model(nats_machine):
    run_machine(nats_machine, examples=5, steps_max=30)


@pytest.mark.soak
@pytest.mark.release_check
def test_a_journal_in_nats_behaves_like_the_model_for_long(nats_machine):
    run_machine(nats_machine, examples=25, steps_max=50)


@pytest.mark.soak
@pytest.mark.release_check
def test_a_journal_in_postgres_behaves_like_the_model_for_long(postgres_machine):
    run_machine(postgres_machine, examples=15, steps_max=50)
