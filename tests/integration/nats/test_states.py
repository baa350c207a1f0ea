"""States of CRDT keys on NATS: deleted ones leave no message, also after a kill, and late writers change nothing."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from itertools import count

import pytest

from calliope import StorageError
from calliope.stores.nats import NatsStore
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.log import NatsLog
from calliope.stores.nats.publishing import Publisher
from calliope.stores.nats.replica import state_writer
from calliope.stores.nats.replica.state_writer import StateWriter
from calliope.stores.nats.streams import subjects_of
from calliope.stores.replica_store import StoredState
from calliope.testing.log_entries import entries_of
from tests.helpers.nats import OwnServer, new_journal, own_cluster, url_of_journal

pytestmark = pytest.mark.anyio

PART_BYTES = 1_000
SMALL, LARGE, ABSENT = 10, 1_500, None
"""Sizes of states. A large one has two parts."""


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_writer, "PART_BYTES", PART_BYTES)
    monkeypatch.setattr("calliope.stores.nats.replica.parts.PART_BYTES", PART_BYTES)


@pytest.fixture
def url(running: OwnServer) -> str:
    return url_of_journal(running.url, new_journal())


@pytest.fixture
async def store(url: str) -> AsyncIterator[NatsStore]:
    store = await NatsStore.open(url)
    yield store
    await store.aclose()


def state_of(key: str, size: int | None, fill: int = 0) -> StoredState:
    return StoredState.absent(key) if size is None else StoredState(key, "GCounter", bytes([fill]) * size)


def parts_of(store: NatsStore):
    """Return the publisher, the stream of notes and the subjects of a store."""
    notes = store._log_reader._notes
    return notes._publisher, notes.stream, notes._subjects


async def messages_of(store: NatsStore, key: str) -> int:
    """Return how many messages the server has for a key: its note and its parts."""
    publisher, notes, subjects = parts_of(store)
    filters = subjects.states.of(key), subjects.of_state_part(key, "*", None)
    found = [await store._run(lambda f=f: subjects_of(publisher.connection, notes.stream, f)) for f in filters]
    return sum(map(len, found))


async def check_that_only_this_is_stored(store: NatsStore, state: StoredState) -> None:
    messages = 0 if state.is_absent else 1 if len(state.body) <= PART_BYTES else 1 + -(-len(state.body) // PART_BYTES)
    found = await store.load_state(state.key), await messages_of(store, state.key)
    assert found == (None if state.is_absent else state, messages)


class Interrupted:
    """Stands for a publisher or a stream, and awaits a function before each of its requests."""

    def __init__(self, real: Publisher | NatsLog, interrupt: Callable[[], Coroutine[None, None, None]]) -> None:
        self._real, self._interrupt = real, interrupt

    def __getattr__(self, name: str):
        found = getattr(self._real, name)

        async def interrupted(*arguments: object, **named: object) -> object:
            await self._interrupt()
            return await found(*arguments, **named)

        return interrupted if callable(found) else found


def interrupted_writer(store: NatsStore, interrupt: Callable[[], Coroutine[None, None, None]]) -> StateWriter:
    publisher, notes, subjects = parts_of(store)
    return StateWriter(Interrupted(publisher, interrupt), Interrupted(notes, interrupt), subjects)


async def test_a_state_replaces_an_earlier_one_with_all_its_parts(store: NatsStore) -> None:
    neighbour = state_of("other", LARGE)
    await store.save_states([neighbour])
    for fill, size in enumerate((4_500, 2_500, SMALL, 7_000, ABSENT, ABSENT, LARGE, SMALL, ABSENT)):
        state = state_of("k", size, fill)
        await store.save_states([state])
        await check_that_only_this_is_stored(store, state)
        assert await store.states(limit=5) == ([neighbour] if state.is_absent else [state, neighbour])


async def test_a_deletion_removes_parts_that_no_note_names(store: NatsStore) -> None:
    await store.save_states([state_of("k", SMALL)])
    publisher, _, subjects = parts_of(store)
    await store._run(lambda: publisher.publish([(subjects.of_state_part("k", 1, 0), b"left")], None))
    await store.save_states([StoredState.absent("k")])
    assert await messages_of(store, "k") == 0


async def overtake_at(store: NatsStore, step: int, sizes: tuple[int | None, ...], commits: Iterator[int]) -> bool:
    """Stall the writer of a key's second state before a request, while others complete its commit and write the rest.

    Return whether it made that many requests.
    """
    history = [(next(commits), state_of(f"{sizes} {step}", size, fill)) for fill, size in enumerate(sizes)]
    steps, was_overtaken = count(), False

    async def write(history: list[tuple[int, StoredState]]) -> None:
        for commit, state in history:  # each commit deletes some key
            await StateWriter(*parts_of(store)).write(commit, [state, StoredState.absent("another")])

    async def stall() -> None:
        nonlocal was_overtaken
        if next(steps) == step:
            was_overtaken = True
            await write(history[1:])

    await store._run(lambda: write(history[:1]))
    await store._run(lambda: interrupted_writer(store, stall).write(history[1][0], [history[1][1]]))
    await check_that_only_this_is_stored(store, history[-1 if was_overtaken else 1][1])
    return was_overtaken


HISTORIES = [
    (ABSENT, SMALL, ABSENT),
    (ABSENT, LARGE, ABSENT),
    (SMALL, LARGE, ABSENT),
    (ABSENT, SMALL, SMALL),
    (LARGE, LARGE, SMALL),
    (ABSENT, LARGE, ABSENT, LARGE),
    (LARGE, ABSENT, LARGE),
    (SMALL, ABSENT, SMALL, ABSENT),
    (ABSENT, ABSENT, SMALL),
]


async def overtake_at_each_step(store: NatsStore, sizes: tuple[int | None, ...], commits: Iterator[int]) -> None:
    step = 0
    while await overtake_at(store, step, sizes, commits):
        step += 1
    assert step >= 3


@pytest.mark.parametrize("sizes", HISTORIES, ids=str)
async def test_a_late_writer_neither_brings_a_state_back_nor_deletes_a_newer_one(
    store: NatsStore, sizes: tuple[int | None, ...]
) -> None:
    await overtake_at_each_step(store, sizes, count(1))


async def test_a_late_writer_keeps_its_state_if_only_other_keys_were_deleted(store: NatsStore) -> None:
    """The writer stalls after its placeholder, which another process replaces."""
    state, steps = state_of("k", LARGE), count()

    async def stall() -> None:
        if next(steps) == 2:
            assert await parts_of(store)[1].last(parts_of(store)[2].states.of("k")) is not None
            await StateWriter(*parts_of(store)).write(1, [state])
            await StateWriter(*parts_of(store)).write(2, [StoredState.absent("another")])

    await store._run(lambda: interrupted_writer(store, stall).write(1, [state]))
    await check_that_only_this_is_stored(store, state)


async def check_that_a_complete_commit_is_only_read(store: NatsStore, commit: int) -> None:
    _, notes, _ = parts_of(store)
    for number, states in enumerate(([state_of("a", LARGE)], [state_of("a", ABSENT), state_of("b", SMALL)]), commit):
        await store._run(partial(StateWriter(*parts_of(store)).write, number, states))
        before = (await store._run(notes.info)).state.last_seq
        await store._run(partial(StateWriter(*parts_of(store)).write, number, states))
        assert (await store._run(notes.info)).state.last_seq == before


async def test_a_complete_commit_is_only_read(store: NatsStore) -> None:
    await check_that_a_complete_commit_is_only_read(store, 1)


@pytest.mark.soak(seconds=5)
async def test_late_writers_change_nothing_in_a_cluster() -> None:
    with own_cluster() as cluster:
        store, commits = await NatsStore.open(url_of_journal(cluster.url, new_journal(), replicas=3)), count(1)
        try:
            for sizes in HISTORIES:
                await overtake_at_each_step(store, sizes, commits)
            await check_that_a_complete_commit_is_only_read(store, next(commits))
        finally:
            await store.aclose()


async def test_several_processes_complete_one_commit_at_the_same_time(store: NatsStore) -> None:
    async def write(commit: int, states: list[StoredState]) -> None:
        await asyncio.gather(*[StateWriter(*parts_of(store)).write(commit, states) for _ in range(3)])

    sizes = [SMALL, ABSENT, LARGE, ABSENT, LARGE, SMALL]
    for commit in range(1, 5):
        states = [state_of(f"k{key}", sizes[(key + commit) % 6], commit) for key in range(6)]
        await store._run(lambda commit=commit, states=states: write(commit, states))
        for state in states:
            await check_that_only_this_is_stored(store, state)


async def end_at(store: NatsStore, step: int, states: list[StoredState], checkpoint: int) -> bool:
    """Save states, but let every request for them fail from one on; return whether there were that many."""
    steps, redo = count(), store._log_writer._redo

    async def end() -> None:
        if next(steps) >= step:
            raise NoAnswerError("the process ends here", was_sent=True)

    redo._states = interrupted_writer(store, end)
    try:
        await store.save_states(states, checkpoint=checkpoint)
    except StorageError:
        return True
    finally:
        redo._states = StateWriter(*parts_of(store))
    return False


async def test_the_next_process_completes_a_deletion_wherever_its_writer_ended(store: NatsStore, url: str) -> None:
    for step in count():
        old = [state_of(f"{step} large", LARGE), state_of(f"{step} small", SMALL)]
        new = [*[StoredState.absent(state.key) for state in old], state_of(f"{step} new", SMALL)]
        await store.receive(entries_of("paris~1", step + 1))
        await store.save_states(old)
        has_ended = await end_at(store, step, new, checkpoint=step + 1)
        other = await NatsStore.open(url)
        assert other.checkpoint == step + 1
        for state in new:
            await check_that_only_this_is_stored(other, state)
        await other.aclose()
        if not has_ended:
            break
    assert step > 10


async def test_a_placeholder_is_no_state_and_does_not_shorten_a_page(store: NatsStore) -> None:
    states = [state_of(key, SMALL) for key in "acd"]
    await store.save_states(states)
    await store._run(lambda: StateWriter(*parts_of(store))._published(0, StoredState.absent("b"), 0))
    assert (await store.load_state("b"), await messages_of(store, "b")) == (None, 1)
    assert [await store.states(limit=limit) for limit in (1, 2, 3, 4)] == [states[:1], states[:2], states, states]
