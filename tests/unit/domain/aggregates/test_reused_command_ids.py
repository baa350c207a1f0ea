"""A command id that belongs to a command of another class is refused. A true repetition is still recognised."""

import json
from dataclasses import dataclass, make_dataclass
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import IdReusedError, Query, event
from calliope.domain import Decider, Decisions, Rejection, Repository
from calliope.domain.aggregates import instruction

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[3] / "data" / "stored" / "command-classes-1.json"


@dataclass
class PressSwitch:
    pass


@event(aliases="PressSwitch")
@dataclass
class PushSwitch:
    pass


@dataclass
class KickDoor:
    pass


@dataclass
class PaintDoor:
    pass


@dataclass
class LookAtDoor:
    pass


@dataclass
class DoorOpened:
    pass


@dataclass
class DoorShut:
    pass


def decide(command, is_open):
    if isinstance(command, PaintDoor):
        raise Rejection("there is no paint")
    if isinstance(command, LookAtDoor):
        return None
    return DoorShut() if is_open and not isinstance(command, KickDoor) else DoorOpened()


DOOR = Decider(False, decide, lambda is_open, event: isinstance(event, DoorOpened))
Event = DoorOpened | DoorShut


@pytest.fixture(params=["plain", "replicated", "decisions"])
def execute(request, memory_journal):
    if request.param == "decisions":
        reads = Query(types=[DoorOpened, DoorShut])
        return Decisions(memory_journal, DOOR, Event, reads=lambda _: reads, stream=lambda _: "door").execute
    replica_id = "hall" if request.param == "replicated" else None
    return partial(Repository(memory_journal, DOOR, Event, replica_id=replica_id).execute, "door")


@pytest.mark.parametrize(("first", "second"), [(PressSwitch, KickDoor), (KickDoor, PressSwitch)])
async def test_a_command_of_another_class_is_refused_whichever_events_it_decides(
    execute, memory_journal, first, second
):
    await execute(first(), command_id="17")
    head = await memory_journal.head()
    with pytest.raises(IdReusedError, match=rf"'17' was used for {first.__name__} .* not for {second.__name__}"):
        await execute(second(), command_id="17")
    assert await memory_journal.head() == head


async def test_a_command_that_stores_nothing_gets_its_own_answer(execute):
    await execute(KickDoor(), command_id="17")
    with pytest.raises(Rejection):
        await execute(PaintDoor(), command_id="17")
    looked = await execute(LookAtDoor(), command_id="17")
    assert (looked.events, looked.duplicate) == ((), False)


@pytest.mark.parametrize(
    ("first", "second"), [(PressSwitch, PressSwitch), (PressSwitch, PushSwitch), (PushSwitch, PressSwitch)]
)
async def test_a_repetition_may_decide_other_events_and_have_an_alias(execute, first, second):
    await execute(first(), command_id="17")
    again = await execute(second(), command_id="17")
    assert (again.events, again.duplicate) == ((DoorOpened(),), True)


@pytest.mark.slow
async def test_a_class_that_the_process_lacks_counts_as_renamed(execute):
    renamed = make_dataclass("NameOfLastYear", [])
    await execute(renamed(), command_id="17")
    renamed.__name__ = renamed.__qualname__ = "NameOfThisYear"
    assert (await execute(PressSwitch(), command_id="17")).duplicate


async def test_a_command_of_an_earlier_release_has_no_class_and_counts_as_repeated(execute, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(instruction, "digest_of", lambda command_class: "")
        await execute(KickDoor(), command_id="17")
    assert (await execute(PressSwitch(), command_id="17")).duplicate


async def test_of_concurrent_commands_only_the_one_with_a_reused_id_is_refused(memory_journal):
    doors, refused = Repository(memory_journal, DOOR, Event), []
    await doors.execute("door", KickDoor(), command_id="5")

    async def press(command_id):
        try:
            await doors.execute("door", PressSwitch(), command_id=command_id)
        except IdReusedError:
            refused.append(command_id)

    async with anyio.create_task_group() as tasks:
        for number in range(10):
            tasks.start_soon(press, str(number))
    assert (refused, (await doors.load("door")).version) == (["5"], 10)


def test_the_stored_id_of_an_execution_names_its_class():
    metadata = json.loads(SAMPLE.read_text())
    assert instruction.Instruction.of("door", KickDoor, "17", None, None, None).repeats(metadata)
    assert not instruction.Instruction.of("door", PressSwitch, "17", None, None, None).repeats(metadata)
