"""Makes a class with the same fields in each library that events can use."""

from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from typing import Any

import attrs
import msgspec
import pydantic


@dataclass
class Made:
    """A default that comes from a factory."""

    factory: Callable[..., Any]


def _with_factories(fields, make):
    return [(*each[:2], make(each[2].factory)) if isinstance(each[-1], Made) else each for each in fields]


def of_dataclasses(name, fields, **options):
    return make_dataclass(name, _with_factories(fields, lambda made: field(default_factory=made)), **options)


def of_msgspec(name, fields, **options):
    return msgspec.defstruct(name, _with_factories(fields, lambda made: msgspec.field(default_factory=made)), **options)


def of_attrs(name, fields, *, slots=True):
    body = {each[0]: each[2] for each in _with_factories(fields, attrs.Factory) if len(each) == 3}
    return attrs.define(type(name, (), {"__annotations__": dict(each[:2] for each in fields), **body}), slots=slots)


def of_attrs_without_slots(name, fields):
    return of_attrs(name, fields, slots=False)


def of_pydantic(name, fields):
    fields = _with_factories(fields, lambda made: pydantic.Field(default_factory=made))
    return pydantic.create_model(name, **{each[0]: (*each[1:], ...)[:2] for each in fields})


ORDERED = [of_dataclasses, of_msgspec, of_attrs_without_slots, of_pydantic]
