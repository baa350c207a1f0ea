"""A state does not continue from a snapshot that other code has computed, unless the events cannot replace it."""

import json
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from random import Random

import anyio
import pytest

from calliope import EventsRemovedError, Journal, StorageError
from calliope.domain import Decider, Process, ProcessManager, Repository
from calliope.domain.states import code, code_changes, digest
from calliope.stores.notes import ids_with
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.streams.saved_state import NO_LABEL, decoded_state, encoded_state, label_in
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.unit.domain.ledgers import (
    CORRECTED,
    FAULTY,
    KINDS,
    Balance,
    Booked,
    applied,
    book,
    evolve_with,
    ledgers,
    loaded,
)
from tests.unit.retention.journals import Site

pytestmark = pytest.mark.anyio

each_kind = pytest.mark.parametrize("kind", KINDS)

LEFT_OUT = {"plain": 0, "replicated": 2}
"""The number of events after the newest snapshot."""


class TickingSite(Site):
    """Each `bare()` or `whole()` is a new process. No two times are equal."""

    def __init__(self) -> None:
        super().__init__()
        self._ticks = count()

    def now(self) -> int:
        return super().now() + next(self._ticks)


@pytest.fixture
def site():
    return TickingSite()


@contextmanager
def compiler(tag: bytes):
    """Imitate another Python. The tests in `integration` use real ones."""
    with pytest.MonkeyPatch.context() as patch:
        for module in (code, code_changes, digest):
            patch.setattr(module, "COMPILER_TAG", tag)
        patch.setattr(code, "OTHER_CODE", tag + digest.NO_DIGEST)
        yield


async def run(site, evolve, kind="plain", stream_id="a", *, books=0, has_archive=False, **options):
    """Start a process, book, and return what `loaded` does."""
    async with site.whole() if has_archive else site.bare() as journal:
        await book(journal, evolve, books, kind, stream_id)
        return await loaded(journal, evolve, kind, stream_id, **options)


async def save_by_hand(site, stream_id="a", cents=600):
    async with site.bare() as journal:
        await journal.event_stream(stream_id, Booked).persist([Booked()] * 6)
        await journal.snapshots.save_snapshot(stream_id, Balance(cents), sequence_number=6)


async def notes_in(journal):
    return [each async for each in ids_with(journal.store, code_changes.NOTE_PREFIX)]


# Labels that can be compared.


@each_kind
async def test_a_corrected_evolve_replays_the_events(site, kind):
    assert await run(site, FAULTY, kind, books=6) == (600, LEFT_OUT[kind])
    assert await run(site, CORRECTED, kind) == (420, 6)
    assert await run(site, CORRECTED, kind, books=1) == (490, LEFT_OUT[kind] or 1)


async def test_an_earlier_state_is_corrected_too(memory_journal):
    await book(memory_journal, FAULTY, 7)
    assert (await ledgers(memory_journal, CORRECTED).load("a", position=6)).state == Balance(420)


async def test_a_process_is_corrected(memory_journal):
    async def deliver(stream_id, command, /, *, command_id):
        raise AssertionError

    def manager(evolve):
        process = Process(Balance(), lambda record: "1", lambda state, event: None, evolve)
        options = {"events": Booked, "commands": Booked, "deliver": deliver, "state_type": Balance}
        return ProcessManager(memory_journal, "fees", process, snapshot_every=1, **options)

    async def status(evolve):
        applied.clear()
        return (await manager(evolve).status("1")).state.cents, len(applied)

    async def is_saved():
        return await status(FAULTY) == (300, 0)

    await memory_journal.event_stream("a", Booked).persist([Booked()] * 3)
    async with manager(FAULTY).running():
        await until(is_saved)
    assert await status(CORRECTED) == (210, 3)


async def test_a_load_that_has_replayed_saves_a_snapshot_and_both_releases_keep_theirs(site):
    await run(site, FAULTY, books=6)
    assert await run(site, CORRECTED) == (420, 6)
    for _ in range(2):
        assert await run(site, FAULTY) == (600, 2)
        assert await run(site, CORRECTED) == (420, 0)


async def test_a_repository_that_saves_no_snapshots_replays_each_time(site):
    await run(site, FAULTY, books=6)
    assert [await run(site, CORRECTED, snapshot_every=0) for _ in range(2)] == [(420, 6)] * 2


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["fails", "hangs"])
async def test_a_load_does_not_depend_on_its_writes(site, monkeypatch, trouble):
    async def save(snapshot):
        if trouble == "hangs":
            await anyio.sleep_forever()
        raise StorageError("no")

    await run(site, FAULTY, books=6)
    monkeypatch.setattr(site.store, "save_snapshot", save)
    with anyio.fail_after(60):
        assert await run(site, CORRECTED) == (420, 6)


async def test_code_that_cannot_be_read_uses_each_snapshot(site, monkeypatch):
    await run(site, FAULTY, books=6)
    monkeypatch.setattr(code, "label_of", lambda *_: 1 / 0)
    assert await run(site, CORRECTED, books=2) == (740, 0)


# Events that cannot replace the snapshot.


async def test_the_snapshot_serves_if_its_events_were_deleted(site):
    await run(site, FAULTY, books=6)
    async with site.bare() as journal:
        assert (await journal.delete_events(stream_id="a")).events
    assert (await run(site, CORRECTED))[0] == 600
    assert await run(site, CORRECTED, books=2) == (740, 0)


async def test_a_state_from_other_code_is_corrected_by_a_program_that_has_the_archive(site):
    await run(site, FAULTY, books=6)
    async with site.whole() as journal:
        assert (await journal.archive(stream_id="a")).events
    assert (await run(site, CORRECTED, books=4))[0] == 880
    with compiler(b"py"):
        assert await run(site, CORRECTED, has_archive=True, snapshot_every=0) == (700, 10)
    assert await run(site, CORRECTED, has_archive=True) == (700, 10)
    assert await run(site, CORRECTED) == (700, 0)


@each_kind
async def test_the_snapshot_serves_if_evolve_no_longer_accepts_an_old_event(site, kind):
    def evolve(state, event):
        return Balance(state.cents + {100: 70}[event.cents])

    async with site.bare() as journal:
        await ledgers(journal, FAULTY, kind).execute("a", Booked(1))
        await book(journal, FAULTY, 5, kind)
    assert (await run(site, evolve, kind))[0] == 501 - 30 * LEFT_OUT[kind]
    with pytest.raises(KeyError):
        await run(site, evolve, kind, state_type=None, snapshot_every=0)


async def test_an_unavailable_archive_is_no_reason_to_use_the_snapshot(site, monkeypatch):
    async def fail(*_, **__):
        raise StorageError("the archive is unavailable")

    await run(site, FAULTY, books=6)
    async with site.whole() as journal:
        await journal.archive(stream_id="a")
        monkeypatch.setattr(site.archive, "read_stream", fail)
        with pytest.raises(StorageError, match="unavailable"):
            await loaded(journal, CORRECTED)


async def test_removed_events_without_a_snapshot_are_still_an_error(site):
    async with site.bare() as journal:
        await journal.event_stream("a", Booked).persist([Booked()] * 3)
        await journal.delete_events(stream_id="a")
    with pytest.raises(EventsRemovedError):
        await run(site, CORRECTED)


# Labels that cannot be compared.


async def test_a_snapshot_without_a_label_counts_until_the_code_changes(site):
    await save_by_hand(site)
    assert await run(site, FAULTY) == (600, 0)
    assert await run(site, CORRECTED) == (420, 6)
    await save_by_hand(site, "b", 420)
    assert await run(site, CORRECTED, stream_id="b") == (420, 0)


@each_kind
async def test_another_python_replays_only_what_was_outdated_before(site, kind):
    for stream_id in "ab":
        await run(site, FAULTY, kind, stream_id, books=6)
    with compiler(b"py"):
        assert await run(site, FAULTY, kind) == (600, LEFT_OUT[kind])
    await run(site, CORRECTED, kind, books=1)  # a shared snapshot covers only events from before the change
    with compiler(b"p2"):
        assert await run(site, CORRECTED, kind) == (490, LEFT_OUT[kind])
        assert await run(site, CORRECTED, kind, "b") == (420, 6)


async def test_a_snapshot_shows_a_change_although_the_old_code_has_written_no_note(site):
    async with site.bare() as journal:
        for stream_id in "ab":
            await book(journal, FAULTY, 6, stream_id=stream_id)
        assert not await notes_in(journal)
    await run(site, CORRECTED)
    with compiler(b"py"):
        assert await run(site, CORRECTED, stream_id="b") == (420, 6)


@dataclass(frozen=True)
class Refunded:
    cents: int = 100
    fee: int = 0


async def test_equal_names_for_other_events_are_no_change(site):
    await save_by_hand(site)
    async with site.bare() as journal:
        await journal.event_stream("b", Refunded).persist(Refunded())
        await journal.snapshots.save_snapshot("b", Balance(5), sequence_number=1)
        refunds = Repository(journal, Decider(Balance(), list, evolve_with(2)), Refunded, state_type=Balance)
        assert await loaded(journal, FAULTY) == (600, 0)
        assert (await refunds.load("b")).state == Balance(5)
        assert len(await notes_in(journal)) == 1


async def test_the_note_outlives_an_erasure(tmp_path):
    def opened():
        return Journal.open(tmp_path / "journal.db", keys=tmp_path / "keys.db")

    async with opened() as journal:
        await journal.event_stream("a", Booked).persist([Booked()] * 6)
        await journal.snapshots.save_snapshot("a", Balance(600), sequence_number=6)
        assert await loaded(journal, FAULTY) == (600, 0)
        await journal.keyring.ids_of(["ada"])
        await journal.forget("ada")
        (note_id,) = await notes_in(journal)
        assert await journal.snapshots.load_snapshot(note_id, code_changes.Note) is not None
    async with opened() as journal:
        assert await loaded(journal, CORRECTED) == (420, 6)


async def test_the_note_keeps_only_the_newest_labels(site, monkeypatch):
    monkeypatch.setattr(code_changes, "LABELS_NOTED_MAX", 3)
    await save_by_hand(site)
    for factor in range(6):
        assert (await run(site, evolve_with(factor), snapshot_every=0))[0] == 600 - 180 * factor
    async with site.bare() as journal:
        (note_id,) = await notes_in(journal)
        assert len((await journal.snapshots.load_snapshot(note_id, code_changes.Note)).state) == 3


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.event_loops("asyncio")
async def test_each_load_has_the_state_of_its_events_through_random_releases(site, seed):
    """A release changes either `evolve` or Python, and loads an aggregate that has a snapshot."""
    random, factor, tag, counts = Random(seed), 0, b"00", dict.fromkeys("abc", 4)
    kinds = {stream_id: random.choice([*KINDS]) for stream_id in counts}
    with compiler(tag):
        for stream_id in counts:
            await run(site, evolve_with(factor), kinds[stream_id], stream_id, books=4)
    for number in range(1, 16):
        factor, tag = (number, tag) if random.random() < 0.6 else (factor, b"%02d" % number)
        stream_id, books = random.choice([*counts]), random.randrange(4)
        counts[stream_id] += books
        with compiler(tag):
            cents, _ = await run(site, evolve_with(factor), kinds[stream_id], stream_id, books=books)
        assert cents == counts[stream_id] * (100 - 30 * factor)


# Costs.


async def test_a_repository_for_each_request_reads_neither_the_code_nor_the_note_again(site, monkeypatch):
    def repository(journal, owner):
        decider = Decider(Balance(owner), lambda command, state: command, evolve_with(7))
        return Repository(journal, decider, Booked | Refunded, state_type=Balance, snapshot_every=1)

    async with site.bare() as journal:
        for owner in range(3):
            await repository(journal, owner).execute(str(owner), Booked())
        await repository(journal, 0).load("0")
        calls = []
        monkeypatch.setattr(digest, "digest_of", lambda *_: calls.append("digest"))
        monkeypatch.setattr(code, "last_change", lambda *_, **__: calls.append("note"))
        applied.clear()
        for owner in range(3):
            assert (await repository(journal, owner).load(str(owner))).state == Balance(owner - 110)
        assert calls + applied == []


async def test_one_function_with_another_initial_state_is_other_code(memory_journal):
    def repository(initial):
        decider = Decider(Balance(initial), lambda command, state: command, lambda state, event: state)
        return Repository(memory_journal, decider, Booked, state_type=Balance, snapshot_every=1)

    await repository(1).execute("a", Booked())
    assert [(await repository(each).load("a")).state.cents for each in (1, 2, 2, 1)] == [1, 2, 2, 1]


# Stored forms.


@dataclass
class Cart:
    lines: list[list[int]]


def states():
    line = [1]
    return {
        "class": (Balance, Balance(5)),
        "number": (int, 5),
        "dict": (dict[str, int], {"a": 5}),
        "shared in a class": (Cart, Cart([line, line])),
        "shared in a dict": (dict[str, list[int]], {"a": line, "b": line}),
        "shared in a list": (list[list[int]], [line, line]),
    }


@for_each_sample("code-labels-1.json")
@pytest.mark.parametrize("name", states())
def test_a_stored_label_is_read_and_changes_no_state(sample, name):
    (state_type, state), payload = states()[name], bytes.fromhex(json.loads(sample.read_text())[name])
    found = decoded_state(payload, state_type, StoredType(type(state).__name__, 1), 1)
    assert (found, label_in(payload)) == (state, b"\0label\xff")
    assert encoded_state(found, 1, state_type, is_evolved=True, code=b"\0label\xff") == payload  # it shares as before
    assert label_in(encoded_state(state, 1, state_type, is_evolved=True)) == NO_LABEL


@for_each_sample("code-changes-1.json")
async def test_a_stored_note_is_read(site, sample):
    """It has a change on day 20,001, by another Python."""
    note = json.loads(sample.read_text())
    await site.store.save_snapshot(
        StoredSnapshot(note["id"], 1, StoredType(*note["type"]), 0, bytes.fromhex(note["payload"]))
    )
    await save_by_hand(site, "a")
    site.day = 2
    await save_by_hand(site, "b", 420)
    assert await run(site, CORRECTED, stream_id="a") == (420, 6)
    assert await run(site, CORRECTED, stream_id="b") == (420, 0)
