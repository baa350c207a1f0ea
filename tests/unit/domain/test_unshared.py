"""No aggregate and no process sees the state of another, even if `evolve` changes the state that it is given."""

from array import array
from collections import deque
from dataclasses import dataclass, field
from threading import Lock
from types import MappingProxyType

import anyio
import pytest

from calliope import Journal
from calliope.domain import Decider, Process, ProcessManager, Repository
from calliope.domain.unshared import unshared


@dataclass(frozen=True)
class Wished:
    thing: str


@dataclass
class Wishes:
    things: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Frozen:
    things: tuple[str, ...] | list[str] = ()


def evolve(wishes: Wishes, event: Wished) -> Wishes:
    wishes.things.append(event.thing)
    return wishes


@pytest.mark.anyio
@pytest.mark.parametrize("replica_id", [None, "berlin"])
async def test_aggregates_do_not_share_a_mutable_initial_state(journal: Journal, replica_id):
    decider = Decider(Wishes(), lambda command, wishes: command, evolve)
    people = Repository(journal, decider, Wished, replica_id=replica_id)
    await people.execute("ada", Wished("loom"))
    assert (await people.load("grace")).state == Wishes()
    assert (await people.load("ada")).state == Wishes(["loom"])
    assert decider.state_of([Wished("a")]) == Wishes(["a"])
    assert decider.initial == Wishes()


@pytest.mark.anyio
@pytest.mark.parametrize("replica_id", [None, "berlin"])
async def test_callers_may_change_the_states_that_they_get(journal: Journal, replica_id):
    people = Repository(journal, Decider(Wishes(), lambda command, _: command, evolve), Wished, replica_id=replica_id)
    executed = await people.execute("ada", Wished("loom"))
    loaded = await people.load("ada")
    for state in (executed.state, loaded.state):
        state.things.append("never wished")
    assert executed.state is executed.state
    assert (await people.load("ada")).state == Wishes(["loom"])


@pytest.mark.anyio
async def test_a_process_receives_each_event_once_if_evolve_changes_the_state(journal: Journal):
    seen, both = [], anyio.Event()

    def react(state: Wishes, event: Wished) -> None:
        seen.append(list(state.things))
        if len(seen) == 2:
            both.set()

    async def nothing(stream_id: str, command: object, /, *, command_id: str) -> None:
        """Deliver nothing."""

    process = Process(Wishes(), lambda record: "ada", react, evolve)
    manager = ProcessManager(journal, "wishes", process, events=Wished, commands=Wished, deliver=nothing)
    await journal.event_stream("ada", Wished).persist([Wished("loom"), Wished("engine")])
    async with manager.running():
        await both.wait()
    assert seen == [["loom"], ["loom", "engine"]]
    assert (await manager.status("ada")).state == Wishes(["loom", "engine"])


@pytest.mark.parametrize("initial", [[], {}, set(), ([],), Wishes(), Frozen([]), deque(), array("i")], ids=repr)
def test_a_mutable_value_is_copied(initial):
    assert unshared(initial) == initial
    assert unshared(initial) is not initial


@pytest.mark.parametrize("initial", [None, 5, (1, "a"), Frozen(), object(), MappingProxyType({}), Wished], ids=type)
def test_an_immutable_value_stays_the_same_object(initial):
    assert unshared(initial) is initial


def test_only_the_part_that_cannot_be_copied_is_shared():
    lock, things = Lock(), ["loom"]
    copied = unshared({"lock": lock, "things": things, "view": MappingProxyType({"things": things})})
    assert (copied["lock"], copied["things"]) == (lock, things)
    assert copied["view"]["things"] is copied["things"] is not things


def test_a_chain_that_is_too_long_for_deepcopy_is_copied():
    chain = end = []
    for _ in range(2_000):
        chain = [chain]
    copied = unshared(chain)
    while copied:
        (copied,) = copied
    assert copied is not end
