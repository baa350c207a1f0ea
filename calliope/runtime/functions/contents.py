"""Takes containers and wrappers apart, and tells a program's code from that of libraries, for the digests of code."""

import re
import sys
from enum import Enum
from functools import cached_property, partial
from types import BuiltinFunctionType, CodeType, FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any, get_args, get_origin

from calliope.runtime.functions.bytecode import globals_of, meaning_of
from crdts.elements.marks import StoredAs

LIBRARIES = {"calliope", "msgspec", "pydantic", "pydantic_core", "attr", "annotated_types", "typing_extensions"}
"""The packages that define and decode classes."""

STABLE = LIBRARIES | sys.stdlib_module_names | {"urllib.parse"}
"""The packages whose code is in no digest."""


def contents_of(value: Any) -> list[Any] | None:
    """Return the parts of a container or a wrapper, or None for other values. Stored digests depend on their order."""
    match value:
        case Enum():
            return [type(value), value.name]
        case list() | tuple():
            return [type(value), *value]
        case set() | frozenset():
            return sorted(value, key=repr)
        case dict() | frozendict() | MappingProxyType():
            return [getattr(value, "default_factory", None), *value.items()]
        case property():
            return [value.fget, value.fset]
        case cached_property():
            return [value.func]
        case partial():
            return [value.func, value.args, value.keywords]
        case MethodType():
            return [value.__func__, value.__self__]
        case StoredAs():
            return [value.name]
        case re.Pattern():
            return [value.pattern, int(value.flags)]
        case CodeType():
            return [*meaning_of(value)]
    return [get_origin(value), *get_args(value)] if get_origin(value) is not None else None


def module_of(value: Any) -> str:
    """Return the name of the module that defines a function, a class, or the class of an object."""
    if type(value) is FunctionType:  # `wraps` changes `__module__`
        module = globals_of(value).get("__name__")
    elif issubclass(type(value), ModuleType):
        module = value.__name__
    else:
        module = (value if issubclass(type(value), (type, BuiltinFunctionType)) else type(value)).__module__
    return str(module or "builtins")


def package_of(value: Any) -> str:
    """Return the top package of `module_of`."""
    module = module_of(value)
    if module == "urllib.parse":  # unlike the rest of its package, it only computes
        return module
    package = module.partition(".")[0]
    return "main" if package == "__main__" else package
