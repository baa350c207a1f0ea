"""Describes how the objects of a class are stored, in one form for dataclasses, attrs, msgspec and pydantic.

`msgspec.inspect` would not do: it knows no pydantic models, and does not list fields in the order of the payload.
"""

import dataclasses
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache, partial
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

import msgspec
from typing_extensions import is_typeddict

from calliope.events.pydantic_models import is_pydantic
from calliope.events.values.generics import key_of
from calliope.events.values.parts import CLASSES_REMEMBERED_MAX
from calliope.runtime.hints import unaliased, written_hints
from crdts.elements.marks import QUALIFIERS, check_distinct, hints_of, stored_names_of


@dataclass(eq=False)
class StoredField:
    """One field of a class.

    Attributes:
        name: the name of the attribute.
        key: its name in a payload.
        hint: its declared type.
        has_default: whether a payload may lack it.
        factory: makes its default, or None.
        takes_fields: whether the factory takes the earlier fields, as pydantic allows.
        may_be_omitted: whether the class itself may write a payload without it.
        varies: whether the factory's results vary; None until a payload has lacked the field.
        class_key: the key that msgspec or pydantic uses. Only `StoredAs` makes `key` differ from it.
    """

    name: str
    key: str
    hint: Any
    has_default: bool = False
    factory: Callable[..., Any] | None = None
    takes_fields: bool = False
    may_be_omitted: bool = False
    varies: bool | None = None
    class_key: str = ""

    @property
    def may_vary(self) -> bool:
        """Whether the default comes from a factory that is not known to be constant."""
        return self.factory is not None and self.varies is not False


@dataclass(frozen=True)
class Layout:
    """The stored fields of a class.

    Attributes:
        fields: in the order of their declaration.
        form: whether an object is stored as a map, as an array, or as the value of its only field.
        is_ordered: whether a map has the fields in that order.
        tag: the key and the value that mark a payload as one of this class, or None.
    """

    fields: tuple[StoredField, ...]
    form: Literal["map", "array", "value"] = "map"
    is_ordered: bool = True
    tag: tuple[str, Any] | None = None


def _layout_of(declared: Any) -> Layout | None:
    if (layout := _declared_layout(declared)) is None:
        return None
    names = stored_names_of(declared) if layout.form == "map" else {}  # the other forms store no names
    for each in layout.fields:
        each.class_key, each.key = each.key, names.get(each.name, each.key)
    if names:
        check_distinct(declared, [each.key for each in layout.fields] + ([layout.tag[0]] if layout.tag else []))
    return layout


def _declared_layout(declared: Any) -> Layout | None:
    if is_pydantic(declared) and hasattr(declared, "model_fields"):
        hints_of(declared)  # completes a model that names a class that is defined after it
        fields = [_of_model(name, info) for name, info in declared.model_fields.items() if not info.exclude]
        return Layout(tuple(fields), "value" if getattr(declared, "__pydantic_root_model__", False) else "map")
    if issubclass(declared, msgspec.Struct):
        return _of_struct(declared)
    if hasattr(declared, "__dataclass_fields__"):
        hints = _hints_of(declared)
        return Layout(tuple([_of_dataclass(each, hints[each.name]) for each in dataclasses.fields(declared)]))
    if hasattr(declared, "__attrs_attrs__"):
        return _of_attrs(declared)
    if is_typeddict(declared) or (issubclass(declared, tuple) and hasattr(declared, "_fields")):
        # Only the classes inside count: a TypedDict has no defaults, and a NamedTuple has no factories or stored names.
        hints = _hints_of(declared)
        fields = [StoredField(name, name, hints.get(name, Any)) for name in getattr(declared, "_fields", hints)]
        return Layout(tuple(fields), "map" if is_typeddict(declared) else "array")
    return None


layout_of: Callable[[type], Layout | None] = lru_cache(CLASSES_REMEMBERED_MAX)(_layout_of)
"""Return the layout of a class; None if it has no fields, such as `str` or `list`.

It raises `TypeError` if a `StoredAs` would have no effect, or gives two fields one name.
"""


def _of_model(name: str, info: Any) -> StoredField:
    return StoredField(
        name,
        info.serialization_alias or info.alias or name,
        info.annotation,
        has_default=not info.is_required(),
        factory=info.default_factory,
        takes_fields=bool(getattr(info, "default_factory_takes_validated_data", False)),
        may_be_omitted=getattr(info, "exclude_if", None) is not None,
    )


def _of_struct(declared: type[msgspec.Struct]) -> Layout:
    options = declared.__struct_config__
    fields = [
        StoredField(
            each.name,
            each.encode_name,
            each.type,
            has_default=not each.required,
            factory=None if each.default_factory is msgspec.NODEFAULT else each.default_factory,
            may_be_omitted=each.default is msgspec.UNSET or (options.omit_defaults and not each.required),
        )
        for each in msgspec.structs.fields(declared)
    ]
    tag = None if options.tag_field is None else (options.tag_field, options.tag)
    return Layout(tuple(fields), "array" if options.array_like else "map", tag=tag)


def _of_dataclass(field: dataclasses.Field[Any], hint: Any) -> StoredField:
    made_by: Any = field.default if is_field_info(field.default) else field  # the former in a dataclass of pydantic
    factory = made_by.default_factory
    if made_by is not field and made_by.is_required():
        factory = partial(getattr, field, "default")  # what msgspec fills in; payloads without the field are examined
    return StoredField(
        field.name,
        field.name,
        hint,
        has_default=not (field.default is field.default_factory is dataclasses.MISSING),
        factory=factory if callable(factory) else None,
        takes_fields=bool(getattr(field.default, "default_factory_takes_validated_data", False)),
        may_be_omitted=not field.init or field.default is msgspec.UNSET,
    )


def is_field_info(value: Any) -> bool:
    """Return whether a value is what `pydantic.Field(…)` returns, which msgspec may take for a default."""
    return type(value).__name__ == "FieldInfo" and hasattr(value, "get_default")


def _of_attrs(declared: Any) -> Layout:
    hints = _hints_of(declared)
    fields = [
        StoredField(
            each.name,
            each.name,
            hints.get(each.name, each.type or Any),
            has_default=repr(each.default) != "NOTHING",  # attrs is optional, so its classes may not be there to check
            factory=getattr(each.default, "factory", None) if hasattr(each.default, "takes_self") else None,
            may_be_omitted=each.default is msgspec.UNSET,
        )
        for each in declared.__attrs_attrs__
        if not each.name.startswith("_")  # msgspec does not store these
    ]
    # msgspec writes slots in alphabetical order.
    return Layout(tuple(fields), is_ordered=not any(vars(base).get("__slots__") for base in declared.__mro__))


def _hints_of(declared: type) -> dict[str, Any]:
    try:
        return get_type_hints(declared)
    except Exception:  # an annotation uses a name that only exists in the function that defines the class
        return written_hints(declared)


def alternatives_of(hint: Any) -> list[Any]:
    """Return the members of a union, or else the one type, without aliases and annotations."""
    hint = unaliased(hint)
    origin = get_origin(hint)
    if origin is Annotated or getattr(origin, "_name", None) in QUALIFIERS:
        return alternatives_of(get_args(hint)[0])
    if origin in (Union, UnionType):
        return [each for member in get_args(hint) for each in alternatives_of(member)]
    return [type(None) if hint is None else hint]


def class_of(hint: Any) -> type | None:
    """Return the class of a type without its arguments, such as `list` for `list[int]`; None if it has none."""
    found = get_origin(hint) or hint
    return found if isinstance(found, type) else None


def type_arguments_of(hint: Any) -> list[Any]:
    """Return the arguments of a generic class, and those that it gives to its base classes."""
    declared = class_of(hint) or object
    bases = [base for each in declared.__mro__ for base in vars(each).get("__orig_bases__", ())]
    return [argument for each in (hint, *bases) for argument in get_args(each)]


def fields_within(hint: Any) -> Iterator[StoredField]:
    """Yield the fields of all classes that a value of a type may contain, each once."""
    parts, seen, classes = [hint], set[Any](), set[type]()
    for part in parts:  # the list grows, and keeps the types alive, so that no other object gets one of their ids
        if (key := key_of(part)) in seen:
            continue
        seen.add(key)
        for each in alternatives_of(part):
            if (declared := class_of(each)) is None:
                continue
            parts += type_arguments_of(each)
            if declared not in classes and (layout := layout_of(declared)) is not None:
                classes.add(declared)
                parts += [field.hint for field in layout.fields]
                yield from layout.fields


def has_defaults(hint: Any) -> bool:
    """Return whether a value of a type may contain a class with a default."""
    return any(field.has_default for field in fields_within(hint))


@lru_cache(CLASSES_REMEMBERED_MAX)
def nesting_fields(declared: type) -> tuple[StoredField, ...]:
    """Return the fields of a class whose values may contain defaults."""
    layout = layout_of(declared)
    is_generic = bool(getattr(declared, "__parameters__", ()) or type_arguments_of(declared))
    return tuple([each for each in (layout.fields if layout else ()) if is_generic or has_defaults(each.hint)])


def tags_of(members: list[Any]) -> list[tuple[str, Any]] | None:
    """Return a tag for each class of a union, all with one key; None if no field tells the classes apart."""
    candidates = [_possible_tags(layout_of(class_of(each) or object)) for each in members]
    for key in candidates[0] if candidates else ():
        values = [each.get(key) for each in candidates]
        if len(set(values)) == len(values) and set(map(type, values)) in ({str}, {int}):
            return [(key, value) for value in values]
    return None


def _possible_tags(layout: Layout | None) -> dict[str, Any]:
    """Return the keys that have one value in every payload of a class: its tag, or a discriminator of pydantic."""
    if layout is None or layout.form != "map":
        return {}
    if layout.tag is not None:
        return dict([layout.tag])
    literals = {each.key: get_args(each.hint) for each in layout.fields if get_origin(each.hint) is Literal}
    tags = {key: values[0] for key, values in literals.items() if len(values) == 1}
    return {key: tag.value if isinstance(tag, Enum) else tag for key, tag in tags.items()}
