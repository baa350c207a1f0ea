"""An event stores the value of an enum's member, so numbers from `auto()` cause a warning."""

from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import ClassVar

import pydantic

from calliope.events.encryption import guarded_encoder
from calliope.events.values.enums import warn_of_numbered_enums


def test_only_numbers_from_auto_are_logged_and_only_once(caplog):
    class Role(Enum):
        ADMIN = auto()
        GUEST = auto()

    class Level(Enum):
        LOW = 1
        HIGH = 2

    class Colour(StrEnum):
        RED = auto()

    @dataclass
    class Member:
        roles: list[Role] | None

    @dataclass
    class Joined:
        member: Member
        level: Level
        colour: Colour

    @dataclass
    class Promoted:
        role: Role

    guarded_encoder(Joined, None)
    [warning] = caplog.messages
    assert "the enum Role" in warning
    assert "ADMIN = 1, GUEST = 2" in warning
    guarded_encoder(Promoted, None)
    assert len(caplog.messages) == 1


def test_the_fields_of_a_pydantic_model_are_examined(caplog):
    class Role(Enum):
        ADMIN = auto()

    class Promoted(pydantic.BaseModel):
        role: Role

    guarded_encoder(Promoted, None)
    assert "the enum Role is numbered by auto()" in caplog.text


def test_a_hint_that_cannot_be_read_hides_no_other(caplog):
    class Role(Enum):
        ADMIN = auto()

    @dataclass
    class Promoted:
        by: "Missing"  # noqa: F821
        role: Role
        cache: "ClassVar[Missing]" = None  # noqa: F821

    warn_of_numbered_enums(Promoted)

    (numbered,) = caplog.messages
    assert "the enum Role" in numbered
