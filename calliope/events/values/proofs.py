"""Recognises objects that are certainly unchanged when they are read, only by the types of their values.

A class of plain fields (`sku: str`, `price: Decimal | None`, `lines: list[Line]`) needs no trial. If each value has
exactly the type that its field declares, the same value will be read. So such events are accepted without decoding
them. A value without such a proof is not an error: it is decoded once and compared (`changes.py`).
"""

from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Flag
from operator import attrgetter
from typing import Any
from uuid import UUID

from msgspec import inspect

from calliope.limits import NESTING_MAX

Proof = Callable[[Any], bool]
"""Returns True if a value is certainly unchanged when it is read; False means that it must be tried."""

_Known = dict[int, Proof | None]
"""The proof of each class, by the id of its description. Classes that refer to each other are on too many paths to make
a proof for each path."""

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


def proof_for(payload_type: Any) -> Proof:
    """Return the proof for a class or another type. If the type cannot be analysed, the proof always returns False."""
    if payload_type is Any:
        return _is_plain
    try:
        described = inspect.type_info(payload_type)
    except Exception:  # such as a pydantic model, which msgspec does not know
        return _proves_nothing
    return _proof(described, {}) or _proves_nothing


def _proves_nothing(value: Any) -> bool:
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
            return _is_plain
        case inspect.DateTimeType(tz=None):
            return _is_in_utc_or_nowhere
        case inspect.UnionType(types=members) if any(isinstance(member, inspect.AnyType) for member in members):
            return _is_plain  # msgspec then decodes as if no type were declared
        case inspect.UnionType(types=members):
            return _union_proof(members, known)
        case inspect.ListType(item_type=item, min_length=None, max_length=None):
            return _elements_proof(list, item, known)
        case inspect.VarTupleType(item_type=item, min_length=None, max_length=None):
            return _elements_proof(tuple, item, known)
        case inspect.DictType(key_type=key, value_type=item, min_length=None, max_length=None):
            return _dict_proof(key, item, known)
        case inspect.DataclassType(cls=cls) | inspect.StructType(cls=cls) if _is_filled_by_decoding_alone(cls):
            if (number := id(described)) not in known:
                known[number] = None  # until its proof is complete, so a value inside one of the same class is tried
                known[number] = _object_proof(cls, described.fields, known)
            return known[number]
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
    """Return whether decoding only sets the fields and runs no code of the class; attrs classes may convert values."""
    return not hasattr(cls, "__post_init__") and not hasattr(cls, "__attrs_attrs__")


def _object_proof(cls: type, fields: tuple[inspect.Field, ...], known: _Known) -> Proof | None:
    exact = {field.name: types for field in fields if (types := _exact_types(field.type)) is not None}
    others = {field.name: _proof(field.type, known) for field in fields if field.name not in exact}
    proofs = [(attrgetter(name), proof) for name, proof in others.items() if proof is not None]
    if len(proofs) < len(others):
        return None
    allowed = tuple(exact.items())

    def is_proved(value: Any) -> bool:
        if type(value) is not cls:
            return False
        for name, types in allowed:
            if type(getattr(value, name)) not in types:
                return False
        return not proofs or all(proof(get_part(value)) for get_part, proof in proofs)

    return is_proved


def _union_proof(members: tuple[inspect.Type, ...], known: _Known) -> Proof | None:
    """Return the proof for a union; msgspec only accepts unions whose types it can distinguish when decoding."""
    proofs = [proof for member in members if (proof := _proof(member, known)) is not None]
    return (lambda value: any(proof(value) for proof in proofs)) if proofs else None


def _elements_proof(container: type, item: inspect.Type, known: _Known) -> Proof | None:
    are_proved = _all_proof(item, known)
    if are_proved is None:
        return None
    return lambda value: type(value) is container and are_proved(value)


def _dict_proof(key: inspect.Type, item: inspect.Type, known: _Known) -> Proof | None:
    are_keys_proved, are_items_proved = _all_proof(key, known), _all_proof(item, known)
    if are_keys_proved is None or are_items_proved is None:
        return None
    return lambda value: type(value) is dict and are_keys_proved(value) and are_items_proved(value.values())


def _all_proof(item: inspect.Type, known: _Known) -> Proof | None:
    """Return the proof for all elements of a collection."""
    types = _exact_types(item)
    if types is not None:
        return lambda values: types.issuperset(map(type, values))
    proof = _proof(item, known)
    return None if proof is None else lambda values: all(map(proof, values))


def _is_in_utc_or_nowhere(value: Any) -> bool:
    return type(value) is datetime and (value.tzinfo is None or value.tzinfo is UTC)


def _is_plain(value: Any) -> bool:
    """Return whether a value is plain data: numbers, text, bytes, None, or lists and dicts of them, not too deep."""
    level = [value]
    for _ in range(NESTING_MAX):
        inner: list[Any] = []
        for part in level:
            if type(part) is dict:
                if not _PLAIN.issuperset(map(type, part)):
                    return False
                part = part.values()
            elif type(part) is not list:
                if type(part) not in _PLAIN:
                    return False
                continue
            if not _PLAIN.issuperset(map(type, part)):
                inner += part
        if not inner:
            return True
        level = inner
    return False
