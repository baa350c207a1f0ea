"""Events and snapshots store the value of an enum's member, so numbers from `auto()` are refused."""

# ruff: noqa: UP037, UP046 - programs write their types in these forms too

from dataclasses import InitVar, dataclass, make_dataclass
from enum import Enum, StrEnum, auto
from typing import Annotated, ClassVar, Generic, Literal, NewType, TypeVar

import pydantic
import pytest

from calliope import UntypedEvent
from calliope.domain import Decider, Repository, UnsavedSnapshotWarning
from calliope.events.values.enums import refuse_numbered_enums

pytestmark = pytest.mark.anyio

T = TypeVar("T")

REFUSAL = r"the enum Role is numbered by auto\(\).*ADMIN = 1, GUEST = 2"


class Role(Enum):
    ADMIN = auto()
    GUEST = auto()


@dataclass(frozen=True)
class Member:
    role: Role


@dataclass
class Box(Generic[T]):
    content: T
    role: Role


class Model(pydantic.BaseModel):
    role: Role


@dataclass
class Joined:
    name: str


async def test_an_event_is_refused_each_time_but_a_stored_one_is_read(memory_journal):
    await memory_journal.event_stream("club", UntypedEvent).persist(UntypedEvent("Member", {"role": 2}))
    club = memory_journal.event_stream("club", Member)
    for _ in range(2):
        with pytest.raises(TypeError, match=REFUSAL):
            await club.persist(Member(Role.ADMIN))
    assert await club.query().run_collect() == [Member(Role.GUEST)]


async def test_a_state_gets_no_snapshot_and_is_loaded_from_its_events(memory_journal):
    with pytest.raises(TypeError, match=REFUSAL):
        await memory_journal.snapshots.save_snapshot("ada", Member(Role.ADMIN), sequence_number=1)
    decider = Decider(Member(Role.GUEST), lambda command, _: command, lambda *_: Member(Role.ADMIN))
    with pytest.warns(UnsavedSnapshotWarning, match=REFUSAL):
        await Repository(memory_journal, decider, Joined, snapshot_every=1, state_type=Member).execute(
            "ada", Joined("Ada")
        )
    assert (await Repository(memory_journal, decider, Joined).load("ada")).state == Member(Role.ADMIN)


@pytest.mark.parametrize(
    "hint",
    [list[Member] | None, dict[Role, int], Literal[Role.ADMIN], NewType("Rank", Role), Box[int], Model],
    ids=str,
)
def test_an_enum_is_found_at_any_depth(hint):
    with pytest.raises(TypeError, match=REFUSAL):
        refuse_numbered_enums(make_dataclass("Promoted", [("value", hint)]))


@dataclass
class Changed[Value]:
    to: Value


@dataclass
class ChangedAll[Each](Changed[list[Each]]):
    pass


@dataclass
class Ranked[Rank: Role | str]:
    rank: Rank


@dataclass
class Id[Kind]:
    number: int


@dataclass
class Created[Kind]:
    id: Id[Kind]


@dataclass
class Stored(Generic[T]):
    content: T


class Labelled(Generic[T]):
    pass


class Chosen[Choice: (Role, str)](pydantic.BaseModel):
    choice: Choice


@pytest.mark.parametrize("base", [Changed[Role], Changed[Member | None], ChangedAll[Role], Ranked], ids=str)
def test_an_enum_is_found_in_the_argument_of_a_base_and_in_a_bound(base):
    with pytest.raises(TypeError, match=REFUSAL):
        refuse_numbered_enums(make_dataclass("Promoted", [], bases=(base,)))


@pytest.mark.parametrize("hint", [Changed[Role], ChangedAll[Role], Chosen], ids=str)
def test_an_enum_is_found_in_a_generic_field(hint):
    with pytest.raises(TypeError, match=REFUSAL):
        refuse_numbered_enums(make_dataclass("Promoted", [("value", hint)]))


@pytest.mark.parametrize(
    "bases", [(Id[Role],), (Created[Role],), (Ranked[str],), (Stored[str], Labelled[Role])], ids=str
)
def test_a_type_argument_that_no_field_stores_is_accepted(bases):
    refuse_numbered_enums(make_dataclass("Promoted", [], bases=bases))


def test_a_hint_that_cannot_be_read_hides_no_other():
    @dataclass
    class Promoted:
        by: "Missing"  # noqa: F821
        role: Role
        cache: "ClassVar[Missing]" = None  # noqa: F821

    with pytest.raises(TypeError, match=REFUSAL):
        refuse_numbered_enums(Promoted)


async def test_written_numbers_and_enums_that_are_not_stored_are_accepted(memory_journal):
    class Mode(Enum):
        auto = 1
        manual = 2

    class Colour(StrEnum):
        RED = auto()

    class Labelled:
        label: Role

    without_code = Enum("without_code", {"LOW": 1, "HIGH": 2})

    @dataclass
    class Switched(Labelled):
        area: ClassVar[Role] = Role.ADMIN
        mode: Mode
        colour: Colour
        level: without_code
        count: Annotated[int, Role.ADMIN]
        by: InitVar[Role] = Role.GUEST

    refuse_numbered_enums(Switched)
    events = memory_journal.event_stream("lamp", event_class := make_dataclass("Set", [("mode", Mode)]))
    await events.persist(event_class(Mode.auto))
    assert await events.query().run_collect() == [event_class(Mode.auto)]
