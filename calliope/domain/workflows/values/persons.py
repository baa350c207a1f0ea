"""Which values with `Personal` fields a workflow may store: those of its own person.

All its values are encrypted as a whole with that person's key, and `forget` ends it. A field of another person would
outlive that person's erasure. Encrypting the field too would not do: after the erasure, a replay would get other values
than the first run, and take another path.
"""

from typing import Any

from calliope.domain.unshared import parts_in
from calliope.events.values.parts import field_names
from calliope.limits import STREAM_ID_BYTES_MAX, checked_id
from calliope.personal.marks import own_marks_of
from calliope.personal.needs import Need, Needs, add_need, need_of
from calliope.personal.payloads import has_marks


class PersonalFieldsError(TypeError):
    """A workflow cannot store the personal fields of a value. The message shows no values."""


def checked_person(person: object) -> str | None:
    """Return the text of a person's id, or raise `TypeError` or `ValueError`."""
    if person is None:
        return None
    given: Any = str(person) if isinstance(person, int) else person
    return checked_id("person", given, STREAM_ID_BYTES_MAX)


def needs_person(type_name: str) -> PersonalFieldsError:
    """Return the error for a type with personal fields in a workflow that does not know its person."""
    return PersonalFieldsError(
        f"{type_name} has personal fields, so only a workflow that was started with person= can store it. One that"
        " 0.15.0 has started cannot"
    )


def check_persons(value: Any, person: str | None) -> None:
    """Raise `PersonalFieldsError` unless all personal fields in a value belong to a person, and to no other."""
    for part in parts_in(value):
        kind: Any = type(part)
        if field_names(kind) is None or not has_marks(kind):
            continue
        if person is None:
            raise needs_person(kind.__qualname__)
        for mark in own_marks_of(kind):
            need, needs = need_of(mark, getattr(part, mark.attribute, None)), Needs()
            for attribute, _ in mark.subjects:
                add_need(needs, getattr(part, attribute, None), need)
            if need is not Need.NOTHING and needs.keys() != {person}:
                raise PersonalFieldsError(
                    f"{kind.__qualname__}.{mark.attribute} belongs to another person than the workflow. Pass only that"
                    " person's id, and load the data in a step"
                )
