"""Chooses how to read a saved state: which class its stored type means, and which shapes still fit that class."""

from functools import lru_cache
from types import UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin

from calliope.event import EventDefinition, definition_of
from calliope.events.codec import event_classes
from calliope.events.payload import current_decoder, decoder_from
from calliope.events.shapes import NO_SHAPE, shape_of, shape_of_type
from calliope.events.upcasting import missing_upcaster
from calliope.events.values.former_names import in_snake_case, with_numbers_apart
from calliope.runtime.hints import unaliased
from calliope.stores.record import Decode, StoredType
from crdts.elements.marks import has_stored_names, stored_names_of

STATE_TYPES_REMEMBERED_MAX = 1_024
"""The number of state types whose encoders and decoders are cached."""


def known_shape(shape: bytes) -> bytes | None:
    """Return a shape, or None for that of plain data."""
    return None if shape == NO_SHAPE else shape


class StateReader(NamedTuple):
    """How to read one stored type.

    Attributes:
        declared: the class of the state, or the type of plain data.
        decode: decodes a payload.
        shape: the shape that the saved state must have. None if the type declares no fields, or if upcasters convert
            older shapes.
        may_move_parts: whether upcasters convert the state, or it has renamed fields.
        older_shapes: the shapes that 0.14.0 has stored. They lack the arguments of generic bases, and may have the keys
            in `StoredAs`, also those in camel case.
        possible_shapes: further shapes that the type may have had before its fields were renamed. A key in camel case
            does not always tell the name that it was made from.
    """

    declared: Any
    decode: Decode
    shape: bytes | None
    may_move_parts: bool = False
    older_shapes: tuple[bytes, ...] = ()
    possible_shapes: tuple[bytes, ...] = ()


def reader_of(state_type: Any, stored_type: StoredType) -> StateReader:
    """Return the reader of a stored type.

    Raises:
        ValueError: no class of `state_type` reads it.
    """
    return (_remembered_reader if is_hashable(state_type) else _new_reader)(state_type, stored_type)


def is_hashable(state_type: Any) -> bool:
    """Return whether a type can be the key of a cache."""
    try:
        hash(state_type)
    except TypeError:  # for example an Annotated type with a dict in its metadata
        return False
    return True


def _new_reader(state_type: Any, stored_type: StoredType) -> StateReader:
    state_classes, is_plain = _classes_in(state_type)
    for state_class in state_classes:
        definition = definition_of(state_class)
        if stored_type.name in definition.names:
            decode = _decoder_from(state_class, definition, stored_type.schema_version)
            if stored_type.schema_version == definition.version:
                return _current_reader(state_class, decode, shape_of(state_class))
            return StateReader(state_class, decode, None, may_move_parts=True)
    if is_plain:
        return _current_reader(state_type, current_decoder(state_type).one, known_shape(shape_of_type(state_type)))
    raise ValueError(f"its type is {stored_type.name!r}, not {' or '.join(c.__name__ for c in state_classes)}")


def _current_reader(declared: Any, decode: Decode, shape: bytes | None) -> StateReader:
    older = shape_of_type(declared, fills_bases=False)
    if not has_stored_names(declared):
        return StateReader(declared, decode, shape, older_shapes=(older,))
    by_keys = shape_of_type(declared, stored_names_of, fills_bases=False)
    possible = tuple(
        shape_of_type(declared, names_of, fills_bases=fills_bases)
        for names_of in (in_snake_case, with_numbers_apart)
        for fills_bases in (True, False)
    )
    return StateReader(declared, decode, shape, True, (older, by_keys), possible)


def _classes_in(state_type: Any) -> tuple[list[type], bool]:
    """Return the classes that a state may have, and whether it may also be plain data, such as None or a dict."""
    try:
        return list(event_classes(state_type)), False
    except TypeError:
        declared = unaliased(state_type)
        members = get_args(declared) if get_origin(declared) in (Union, UnionType) else ()
        return [each for member in members for each in _classes_in(member)[0]], True


_remembered_reader = lru_cache(STATE_TYPES_REMEMBERED_MAX)(_new_reader)


def _decoder_from(state_class: type, definition: EventDefinition, from_version: int) -> Decode:
    if from_version > definition.version or missing_upcaster(definition, from_version):
        raise ValueError(f"no upcaster takes version {from_version} to {definition.version}")
    return decoder_from(state_class, definition, from_version).one
