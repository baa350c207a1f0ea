"""Recognises objects that are certainly unchanged when they are read, only by the types of their values.

A class of plain fields (`sku: str`, `price: Decimal | None`, `lines: list[Line]`) needs no trial. If each value has
exactly the type that its field declares, the same value will be read. So such events are accepted without decoding
them. A value without such a proof is not an error: it is decoded once and compared (`changes.py`).

A class whose code runs while it is decoded, such as `__post_init__`, has no proof: that code can change any value.
"""

from collections.abc import Callable
from dataclasses import is_dataclass
from datetime import MAXYEAR, MINYEAR, UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Flag
from functools import reduce
from operator import call
from typing import Any, NamedTuple
from uuid import UUID

from msgspec import inspect

from calliope.events.values.offsets import is_in_minutes
from calliope.events.values.parts import field_expression
from calliope.limits import NESTING_MAX

Proof = Callable[[Any], bool]
"""Returns True if a value is certainly unchanged when it is read; False means that it must be tried."""

_EXACT: dict[type[inspect.Type], type] = {
    inspect.NoneType: type(None),
    inspect.BoolType: bool,
    inspect.IntType: int,
    inspect.FloatType: float,
    inspect.StrType: str,
    inspect.BytesType: bytes,
    inspect.ByteArrayType: bytearray,
    inspect.DateType: date,
    inspect.TimeDeltaType: timedelta,
    inspect.UUIDType: UUID,
    inspect.DecimalType: Decimal,
}
"""Types of which every value can be read again unchanged, if the field declares the type without constraints."""

_PLAIN = frozenset({type(None), bool, int, float, str, bytes})
"""Types of which every value can be read again unchanged if the field allows any type."""

_SIZED = frozenset({str, bytes, bytearray})

_SMALL_LENGTH = 16_384
"""The length of the longest text or bytes in a small value."""

_FLOAT_INTEGER_MAX = 2**53
"""Up to this size, every int is exactly equal to a float."""


class _Known(NamedTuple):
    """What is known while a proof is made.

    Attributes:
        is_time: the proof for a datetime that has a time zone.
        proofs: the proof of each class, by the id of its description. Classes that refer to each other are on too many
            paths to make a proof for each path.
    """

    is_time: Proof
    proofs: dict[int, Proof | None]


def proof_for(payload_type: Any) -> Proof:
    """Return the proof for a class or another type. If the type cannot be analysed, the proof always returns False."""
    return _proof_of_type(payload_type, _Known(_is_in_utc, {}))


def offsets_proof_for(payload_type: Any) -> Proof:
    """Return the proof for values that are stored by way of `with_offsets`, so their times can be in any time zone."""
    return _proof_of_type(payload_type, _Known(_keeps_its_offset, {}))


def small_proof_for(payload_type: Any) -> Proof | None:
    """Return a proof that also shows that a value is small, so that it can be encoded without a limit.

    Only a class whose fields hold single values has such a proof.
    """
    if not isinstance(payload_type, type) or proof_for(payload_type) is proves_nothing:
        return None
    described = inspect.type_info(payload_type)
    if not isinstance(described, (inspect.DataclassType, inspect.StructType)):
        return None
    if not all(_exact_types(field.type) for field in described.fields):
        return None
    known = _Known(_is_in_utc, {})
    return _object_proof(payload_type, described.fields, known, is_small=True)


def _proof_of_type(payload_type: Any, known: _Known) -> Proof:
    if payload_type is Any:
        return _plain_proof(known.is_time)
    try:
        described = inspect.type_info(payload_type)
    except Exception:  # such as a pydantic model, which msgspec does not know
        return proves_nothing
    return _proof(described, known) or proves_nothing


def proves_nothing(value: Any) -> bool:
    """Return False. It is the proof of a type whose values must all be tried."""
    return False


def _proof(described: inspect.Type, known: _Known) -> Proof | None:
    """Return the proof for a described type, or None if its values must be tried.

    Args:
        described: the type.
        known: the classes that were already found.
    """
    types = _exact_types(described)
    if types is not None:
        return lambda value: type(value) in types
    match described:
        case inspect.AnyType():
            return _plain_proof(known.is_time)
        case inspect.DateTimeType(tz=None):
            return _time_proof(known.is_time)
        case inspect.LiteralType(values=values):
            listed = frozenset(value for value in values if type(value) in (str, int))
            return lambda value: type(value) in (str, int) and value in listed
        case inspect.UnionType(types=members) if any(isinstance(member, inspect.AnyType) for member in members):
            return _plain_proof(known.is_time)  # msgspec then decodes as if no type were declared
        case inspect.UnionType(types=members):
            return _union_proof(members, known)
        case inspect.ListType(item_type=item, min_length=None, max_length=None):
            return _elements_proof(list, item, known)
        case inspect.VarTupleType(item_type=item, min_length=None, max_length=None):
            return _elements_proof(tuple, item, known)
        case inspect.SetType(item_type=item, min_length=None, max_length=None) if _exact_types(item):
            return _elements_proof(set, item, known)
        case inspect.FrozenSetType(item_type=item, min_length=None, max_length=None) if _exact_types(item):
            return _elements_proof(frozenset, item, known)
        case inspect.TupleType(item_types=items):
            return _tuple_proof(items, known)
        case inspect.DictType(key_type=key, value_type=item, min_length=None, max_length=None):
            return _dict_proof(key, item, known)
        case inspect.DataclassType(cls=cls) | inspect.StructType(cls=cls) if _is_filled_by_decoding_alone(cls):
            if (number := id(described)) not in known.proofs:
                known.proofs[number] = None  # until it is complete, so a value inside one of the same class is tried
                known.proofs[number] = _object_proof(cls, described.fields, known)
            return known.proofs[number]
    return None


def _exact_types(described: inspect.Type) -> frozenset[type] | None:
    """Return the types of which every value can be read again unchanged, or None if the type alone is not enough."""
    if type(described) in _EXACT and described == type(described)():
        return frozenset({_EXACT[type(described)]})
    if isinstance(described, inspect.EnumType) and not issubclass(described.cls, Flag):
        return frozenset({described.cls})
    if isinstance(described, inspect.UnionType):
        members = [_exact_types(member) for member in described.types]
        return None if None in members else frozenset().union(*filter(None, members))
    return None


def _is_filled_by_decoding_alone(cls: type) -> bool:
    """Return whether decoding only sets the fields and runs no code of the class."""
    if hasattr(cls, "__post_init__"):
        return False
    if not hasattr(cls, "__attrs_attrs__"):
        return True
    if is_dataclass(cls) or hasattr(cls, "__attrs_pre_init__") or hasattr(cls, "__attrs_post_init__"):
        return False
    has_code = any(each.validator or each.converter or each.on_setattr for each in cls.__attrs_attrs__)
    return not has_code and _stores_all_fields(cls)


def _stores_all_fields(cls: type) -> bool:
    """Return whether the payload has every field of a class; msgspec leaves out private fields of attrs classes."""
    return not any(attribute.name.startswith("_") for attribute in getattr(cls, "__attrs_attrs__", ()))


def _object_proof(
    cls: type, fields: tuple[inspect.Field, ...], known: _Known, *, is_small: bool = False
) -> Proof | None:
    """Return a proof such as `lambda value: type(value) is cls and type(value.sku) in test_0 and test_1(value.lines)`.

    It is compiled for the class, as `dataclasses` compiles `__eq__`. A loop over the fields is slower than decoding.
    """
    names: dict[str, Any] = {"cls": cls, "sized": _SIZED, "is_float_as_int": _is_float_as_int}
    conditions = ["type(value) is cls"]
    for number, field in enumerate(fields):
        part, test, types = field_expression("value", field.name), f"test_{number}", _exact_types(field.type)
        names[test] = types or _proof(field.type, known)
        if names[test] is None:
            return None
        if isinstance(field.type, inspect.FloatType) and types:
            conditions.append(f"(type({part}) is float or is_float_as_int({part}))")
        elif is_small and types == frozenset({str}):
            conditions.append(f"type(text := {part}) is str and len(text) <= {_SMALL_LENGTH}")
        elif is_small and types and types & _SIZED:
            is_short = f"(type({part}) not in sized or len({part}) <= {_SMALL_LENGTH})"
            conditions.append(f"type({part}) in {test} and {is_short}")
        else:
            conditions.append(f"type({part}) in {test}" if types else f"{test}({part})")
    proof: Proof = eval(f"lambda value: {' and '.join(conditions)}", names)
    return proof


def _is_float_as_int(value: Any) -> bool:
    """Return whether a value is an int that is read as an equal float. `changes.py` accepts that too."""
    return type(value) is int and -_FLOAT_INTEGER_MAX <= value <= _FLOAT_INTEGER_MAX


def _union_proof(members: tuple[inspect.Type, ...], known: _Known) -> Proof | None:
    """Return the proof for a union; msgspec only accepts unions whose types it can distinguish when decoding."""
    proofs = [proof for member in members if (proof := _proof(member, known)) is not None]
    return reduce(_either, proofs) if proofs else None


def _either(first: Proof, second: Proof) -> Proof:
    return lambda value: first(value) or second(value)


def _tuple_proof(items: tuple[inspect.Type, ...], known: _Known) -> Proof | None:
    proofs = [proof for item in items if (proof := _proof(item, known)) is not None]
    if len(proofs) < len(items):
        return None
    return lambda value: type(value) is tuple and len(value) == len(proofs) and all(map(call, proofs, value))


def _elements_proof(container: type, item: inspect.Type, known: _Known) -> Proof | None:
    are_proved = _all_proof(item, known)
    if are_proved is None:
        return None
    return lambda value: type(value) is container and are_proved(value)


def _dict_proof(key: inspect.Type, item: inspect.Type, known: _Known) -> Proof | None:
    is_time = known.is_time
    if isinstance(item, inspect.AnyType) and key in (inspect.AnyType(), inspect.StrType()):
        key_types = _exact_types(key) or _PLAIN
        return lambda value: type(value) is dict and _has_plain_parts(value, is_time, NESTING_MAX, key_types)
    if is_time is not _is_in_utc and not _exact_types(key):
        return None  # in the hour that comes twice, times of two zones can be different keys and be read as one
    are_keys_proved, are_items_proved = _all_proof(key, known), _all_proof(item, known)
    if are_keys_proved is None or are_items_proved is None:
        return None
    return lambda value: type(value) is dict and are_keys_proved(value) and are_items_proved(value.values())


def _all_proof(item: inspect.Type, known: _Known) -> Proof | None:
    """Return the proof for all elements of a collection."""
    types = _exact_types(item)
    if types is not None:
        return lambda values: types.issuperset(map(type, values))
    if isinstance(item, inspect.AnyType):
        is_time = known.is_time
        return lambda values: _has_plain_parts(list(values), is_time, NESTING_MAX, _PLAIN)
    proof = _proof(item, known)
    return None if proof is None else lambda values: all(map(proof, values))


def _time_proof(is_time: Proof) -> Proof:
    return lambda value: type(value) is datetime and ((zone := value.tzinfo) is UTC or zone is None or is_time(value))


def _is_in_utc(at: datetime) -> bool:
    return at.tzinfo is UTC


def _keeps_its_offset(at: datetime) -> bool:
    """Return whether a time has an offset that can be stored. In the first and last year, it may not exist in UTC."""
    offset = None if at.tzinfo is None else at.tzinfo.utcoffset(at)
    return offset is not None and is_in_minutes(offset) and MINYEAR < at.year < MAXYEAR


def _plain_proof(is_time: Proof) -> Proof:
    return lambda value: type(value) in _PLAIN or _has_plain_parts(value, is_time, NESTING_MAX - 1, _PLAIN)


def _has_plain_parts(value: Any, is_time: Proof, levels: int, key_types: frozenset[type]) -> bool:
    """Return whether a value is a time, or a list or dict of plain data and times that has at most `levels` levels."""
    kind = type(value)
    if kind is dict and levels:
        for key in value:  # for the usual few keys, faster than `issuperset` or `all`
            if type(key) not in key_types:
                return False
        value = value.values()
    elif kind is not list or not levels:
        return kind is datetime and is_time(value)
    for part in value:
        if type(part) not in _PLAIN and not _has_plain_parts(part, is_time, levels - 1, _PLAIN):
            return False
    return True
