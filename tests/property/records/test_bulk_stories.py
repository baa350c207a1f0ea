"""New keys whose CRDTs are not built give the same answers, log and states as keys whose CRDTs are.

A story is a list of rounds. All steps of a round begin while the disk stalls, so they meet unfinished commits.
"""

from contextlib import nullcontext
from functools import partial
from typing import NamedTuple
from unittest.mock import patch

import anyio
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from calliope.errors import JournalError, StorageFullError
from crdts import LWWMap, ORMap, Text
from crdts.across_types.first_updates import Filling, first_operations
from replication.keys import key_space
from replication.keys.states.key_state import KeyState
from replication.keys.writes.joint_updates import KeyUpdate
from tests.helpers.scale import scaled
from tests.unit.replication.keys.replicators import running, send

pytestmark = pytest.mark.slow

TOO_LARGE = 2**64


class Round(NamedTuple):
    steps: list[tuple[str, str]]
    fault: str = ""


def fill(number, value):
    if len(value):
        raise FileExistsError
    value.use_time(None)
    value.update("", LWWMap, lambda fields: fields.assign("n", number))
    value.update("notes", Text, lambda text: text.insert(0, "ab"))


def append(value):
    value.update("notes", Text, lambda text: text.insert(len(text), "c"))


class Steps:
    """What a story can do to a replica. `keys` has one letter for each key."""

    def __init__(self, replica, peer, *, is_short):
        self._replica, self._peer, self._is_short = replica, peer, is_short
        self._replicator = replica.replicator

    def _insertion(self, number):
        first = partial(first_operations, [Filling("", LWWMap, {"n": number}), Filling("notes", Text, "ab")], None)
        return KeyUpdate(partial(fill, number), first=first if self._is_short else None)

    async def insert(self, keys, last=1):
        updates = {key: self._insertion(last if key == keys[-1] else 1) for key in keys}
        return await self._replicator._machinery.joint_updates.update_in_bulk(ORMap, updates)

    async def insert_a_refused_value(self, keys):
        return await self.insert(keys, last=TOO_LARGE)

    async def update(self, keys):
        return await self._replicator.update(keys[0], ORMap, append)

    async def delete(self, keys):
        return await self._replicator.delete(keys[0])

    async def read(self, keys):
        found = await self._replicator.find(keys[0])
        return None if found is None else found.value

    async def checkpoint(self, _keys):
        await self._replicator.checkpoint()

    async def receive(self, keys):
        await self._peer.replicator.update(keys[0], ORMap, append)
        await send(self._peer.store, self._replica.store)


async def played(replica, steps, story_round):
    """Return the answer of each step of a round."""
    answers = {}

    async def run(number, name, keys):
        try:
            answers[number] = await getattr(steps, name)(keys)
        except (FileExistsError, JournalError, ValueError) as error:
            answers[number] = repr(error), repr(error.__cause__)

    store = replica.store
    store.gate = anyio.Event()
    store.error = StorageFullError("full") if story_round.fault == "full disk" else None
    store.loses_replies = story_round.fault == "lost reply"
    with replica.replicator._keys.cache.pinned("k") if story_round.fault == "pinned" else nullcontext():
        async with anyio.create_task_group() as tasks:
            for number, step in enumerate(story_round.steps):
                tasks.start_soon(run, number, *step)
                await anyio.wait_all_tasks_blocked()
            store.gate.set()
    return answers


async def outcome(story, forgotten, is_short):
    with anyio.fail_after(60):
        async with running() as a, running(log_id="b~01") as receiver, running(log_id="c~01") as peer:
            await anyio.wait_all_tasks_blocked()
            a.replicator._keys.forgotten.counter = forgotten
            answers = [await played(a, Steps(a, peer, is_short=is_short), each) for each in story]
            await send(a.store, receiver.store)
            states = []
            for replica in (a, receiver):
                await replica.replicator.checkpoint()
                states += [KeyState.load(one.key, "~", one) for one in await replica.store.states(limit=9)]
    log = [(c.stream_id, c.counter, c.observed, c.metadata, c.items) for commit in a.store.commits for c in commit]
    # The bytes of concurrent writes are in the order of their arrival, so the CRDTs are compared.
    return answers, log, [(each.key, each.entries, each.is_listed, each.current.shown) for each in states]


names = ["insert"] * 3 + ["insert_a_refused_value", "update", "delete", "read", "checkpoint", "receive"]
steps = st.tuples(st.sampled_from(names), st.sampled_from(["k", "l", "kl", "lk", "mk"]))
faults = st.sampled_from(["", "", "full disk", "lost reply", "pinned"])
stories = st.lists(st.builds(Round, st.lists(steps, min_size=1, max_size=4), faults), min_size=1, max_size=3)

INSERT = ("insert", "k")


@pytest.mark.parametrize("forgotten", [0, 40])
@settings(deadline=None, max_examples=scaled(300))
@given(story=stories)
@example(story=[Round([("insert", "kl")])])
@example(story=[Round([INSERT, ("update", "k")])])
@example(story=[Round([INSERT, ("delete", "k")]), Round([INSERT])])
@example(story=[Round([INSERT, ("read", "k")]), Round([("read", "k")])])
@example(story=[Round([INSERT, ("insert", "lk")]), Round([("insert", "l")])])
@example(story=[Round([INSERT, ("receive", "k")]), Round([("update", "k")])])
@example(story=[Round([INSERT], "pinned"), Round([("update", "k")])])
@example(story=[Round([("insert_a_refused_value", "kl")]), Round([INSERT])])
@example(story=[Round([INSERT, ("update", "k")], "full disk"), Round([INSERT])])
@example(story=[Round([INSERT], "lost reply"), Round([INSERT, ("update", "k")])])
def test_both_ways_write_the_same(story, forgotten):
    run = partial(anyio.run, outcome, story, forgotten, backend="trio")  # it sees at once that all tasks are blocked
    short = run(True)
    with patch.object(key_space, "stored_after", return_value=None):
        assert short == run(False)
