"""A checkpoint reads the stored states of keys outside the cache in chunks, and not with a thread's turn for each."""

from functools import partial

import pytest

from calliope import Journal
from calliope.stores.sqlite.log_reader import SqliteLogReader
from crdts import GCounter
from replication.keys import checkpoints
from tests.unit.replication.keys.replicators import running, send

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

KEYS = [f"key-{number}" for number in range(25)]


@pytest.mark.parametrize(("chunk_bytes", "are_shared"), [(checkpoints.CHUNK_BYTES, True), (1, False)])
async def test_a_follower_reads_a_chunk_of_states_at_once(tmp_path, monkeypatch, chunk_bytes, are_shared):
    def note(calls, function, *arguments):
        calls.append(arguments[-1])
        return function(*arguments)

    async def write_and_checkpoint():
        for amount, key in enumerate(KEYS, 1):
            await writer.replicator.update(key, GCounter, partial(GCounter.increment, n=amount))
        await send(writer.store, journal.store)
        await follower.replicator.checkpoint()

    monkeypatch.setattr(checkpoints, "CHUNK_STATES", 10)
    monkeypatch.setattr(checkpoints, "CHUNK_BYTES", chunk_bytes)
    async with Journal.open(tmp_path / "follower.db") as journal, running() as writer:
        await journal.store.use_log("b~01")
        async with running(journal.store) as follower:
            await write_and_checkpoint()
            alone, read, state = [], [], SqliteLogReader.state
            monkeypatch.setattr(journal.store, "load_state", partial(note, alone, journal.store.load_state))
            monkeypatch.setattr(SqliteLogReader, "state", lambda *arguments: note(read, state, *arguments))
            await write_and_checkpoint()
            assert sorted(read) == sorted(KEYS)
            assert len(alone) == (0 if are_shared else len(KEYS) - 3)  # the first state of each chunk fills it
            values = [(await follower.replicator.get(key, GCounter)).value for key in KEYS]
            assert values == [2 * amount for amount in range(1, len(KEYS) + 1)]
