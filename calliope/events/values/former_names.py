"""What the fields with `StoredAs` were called in Python, before they were renamed.

The shape and the marks of a snapshot have names in Python, but `StoredAs` gives the stored key. The two differ if the
class makes its own keys, as in camel case. Such a key is turned back into snake case.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from calliope.events.values.parts import CLASSES_REMEMBERED_MAX
from crdts.elements.marks import stored_names_of

_BEFORE_CAPITAL = re.compile(r"(?<=[^_-])(?=[A-Z])")
_BEFORE_NUMBER = re.compile(r"(?<=[a-z])(?=[0-9])")


@lru_cache(CLASSES_REMEMBERED_MAX)
def former_names(declared: type) -> Mapping[str, str]:
    """Return the former name of each field of a class that has a `StoredAs`, by the field's name."""
    stored = stored_names_of(declared)
    return in_snake_case(declared) if stored and _makes_own_keys(declared) else stored


def in_snake_case(declared: type) -> dict[str, str]:
    """Return the names in the `StoredAs` of a class in snake case: "addressLine1" gives "address_line1"."""
    stored = stored_names_of(declared)
    words = {name: key if key.isupper() else _BEFORE_CAPITAL.sub("_", key) for name, key in stored.items()}
    return {name: key.replace("-", "_").lower() for name, key in words.items()}


def with_numbers_apart(declared: type) -> dict[str, str]:
    """Return the other names that have the same keys in camel case, such as "address_line_1"."""
    return {name: _BEFORE_NUMBER.sub("_", key) for name, key in in_snake_case(declared).items()}


def field_for(declared: type, fields: tuple[str, ...], marked: object) -> str:
    """Return the field that another version of a class has called by a name, whatever the case of its keys.

    Raises:
        LookupError: there is no single such field.
    """
    former = former_names(declared)
    found = [name for name in fields if _letters(former.get(name, name)) == _letters(marked)]
    if len(found) != 1:
        raise LookupError(marked)
    return found[0]


def _letters(name: object) -> str:
    return str(name).replace("_", "").replace("-", "").lower()


def _makes_own_keys(declared: Any) -> bool:
    if hasattr(declared, "__struct_fields__"):  # msgspec does not show its `rename`, only the keys
        return bool(declared.__struct_fields__ != declared.__struct_encode_fields__)
    return getattr(declared, "model_config", {}).get("alias_generator") is not None
