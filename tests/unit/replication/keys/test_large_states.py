"""Large states are encoded, decoded and merged while the event loop serves other keys."""

import threading

import anyio
import pytest

from crdts import GCounter, ORSet
from tests.unit.replication.keys.replicators import EVERYTHING, running, value_of

pytestmark = pytest.mark.anyio

ELEMENTS = [f"{number:0100}" for number in range(4_000)]
LATEST_SECONDS = 20  # only a failing test waits so long


class PatientSet(ORSet):
    """A set that becomes bytes and back only after another task had its turn."""

    turn = threading.Event()

    def _dump(self, encoder):
        assert self.turn.wait(LATEST_SECONDS)
        return super()._dump(encoder)

    def _load(self, plain, decoder):
        assert self.turn.wait(LATEST_SECONDS)
        super()._load(plain, decoder)


async def while_another_key_is_used(a, function):
    """Call a function, and let `PatientSet` go on only after another key was read and written."""
    results = []

    async def call():
        results.append(await function())

    PatientSet.turn.clear()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(call)
        await anyio.wait_all_tasks_blocked()
        await a.replicator.update("visits", GCounter, lambda visits: visits.increment())
        await value_of(a, "visits", GCounter)
        PatientSet.turn.set()
    return results[0]


async def fill(a):
    await a.replicator.update("large", PatientSet, lambda value: [value.add(element) for element in ELEMENTS])


@pytest.mark.slow
async def test_a_large_state_is_stored_while_other_keys_are_used():
    async with running() as a:
        await fill(a)
        await while_another_key_is_used(a, a.replicator.checkpoint)
        a.replicator._keys.cache.clear()
        read = await while_another_key_is_used(a, lambda: value_of(a, "large", PatientSet))
        assert read == set(ELEMENTS)


@pytest.mark.slow
async def test_changes_during_the_checkpoint_of_a_large_state_are_kept():
    async with running() as a:
        await fill(a)

        async def change():
            await a.replicator.update("large", PatientSet, lambda value: value.add("news"))

        PatientSet.turn.clear()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.checkpoint)
            await anyio.wait_all_tasks_blocked()
            await change()
            PatientSet.turn.set()
        a.replicator._keys.cache.clear()
        assert await value_of(a, "large", PatientSet) == {*ELEMENTS, "news"}


@pytest.mark.slow
async def test_a_newcomer_takes_a_large_state_over_while_other_keys_are_used():
    async with running() as a, running(log_id="b~01") as b:
        PatientSet.turn.set()
        await fill(a)
        exported = await a.replicator._machinery.export_states("", EVERYTHING)
        await while_another_key_is_used(b, lambda: b.replicator._machinery.merge_states(exported.states))
        assert await value_of(b, "large", PatientSet) == set(ELEMENTS)


@pytest.mark.slow
async def test_two_large_states_are_joined():
    async with running() as a, running(log_id="b~01") as b:
        PatientSet.turn.set()
        await fill(a)
        await b.replicator.update("large", PatientSet, lambda value: [value.add(f"{element}b") for element in ELEMENTS])
        exported = await a.replicator._machinery.export_states("", EVERYTHING)
        await b.replicator._machinery.merge_states(exported.states)
        assert await value_of(b, "large", PatientSet) == {*ELEMENTS, *[f"{element}b" for element in ELEMENTS]}
