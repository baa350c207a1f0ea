"""Looks up variables and attributes without running the program's code, except for imports that the caller allows.

A lazy import leaves a placeholder in the dict of its module until the program uses the name. After `lazy import a.b`,
the dict of `a` has no `b` at all. Loading either early can enter a cycle of imports, or waste time on a large module.
So each lookup takes `load`. Pass True only if the result must not depend on what the program has run before.
"""

import sys
from collections.abc import Mapping
from contextlib import suppress
from inspect import getattr_static
from types import (
    ClassMethodDescriptorType,
    FunctionType,
    LazyImportType,
    MemberDescriptorType,
    MethodDescriptorType,
    ModuleType,
)
from typing import Any

IMPORT_ERRORS = (Exception, SystemExit)
"""What the import of an optional module can raise. It may exit if it lacks its settings."""

_BOUND_BY_PYTHON = (
    FunctionType,
    classmethod,
    staticmethod,
    MethodDescriptorType,
    ClassMethodDescriptorType,
    MemberDescriptorType,
)


class Unknown:
    """Stands for a value that the reader cannot tell: it is not defined or imported yet, or code computes it."""

    def __init__(self, name: str, variables: Mapping[str, Any] | None = None) -> None:
        self.name = name
        self._variables = variables

    @property
    def can_arrive(self) -> bool:
        """Whether it is a variable of a module, or a module, which the program may yet define or import."""
        return self._variables is not None

    def has_arrived(self) -> bool:
        """Return whether the program has defined or imported it by now."""
        variables = self._variables or {}
        return self.name in variables and type(variables[self.name]) is not LazyImportType

    def __repr__(self) -> str:
        return f"Unknown({self.name!r})"


def imported(value: Any) -> Any:
    """Return a value, or the one behind the placeholder of a lazy import. If the import fails, keep the placeholder."""
    if type(value) is LazyImportType:
        with suppress(*IMPORT_ERRORS):
            return value.resolve()
    return value


def load_submodule(variables: Mapping[str, Any], name: str) -> None:
    """Import the submodule of the package with these variables, if a `lazy import` has promised it."""
    if name not in variables and "__path__" in variables and f"{variables['__name__']}.{name}" in sys.lazy_modules:
        with suppress(*IMPORT_ERRORS):
            getattr(sys.modules[variables["__name__"]], name)


def variable_in(variables: Mapping[str, Any], name: str, *, load: bool) -> Any:
    """Return the value of a name in the dict of a module, or `Unknown`."""
    if load:
        load_submodule(variables, name)
    if name in variables:
        value = imported(variables[name]) if load else variables[name]
        if type(value) is not LazyImportType:
            return value
    return Unknown(name, variables)


def attribute_of(holder: Any, name: str, *, load: bool) -> Any:
    """Return an attribute of a module, class or object, or `Unknown`. It calls no property, and wakes no proxy."""
    if issubclass(type(holder), ModuleType):
        return variable_in(vars(holder), name, load=load)
    try:
        found = getattr_static(holder, name)
        is_class = issubclass(type(holder), type)
        owner = holder if is_class else type(holder)
        if not hasattr(type(found), "__get__") or not (is_class or getattr_static(owner, name, None) is found):
            return found  # Python binds only what a class holds
        if type(found) in _BOUND_BY_PYTHON:
            return found.__get__(None if is_class else holder, owner)
    except AttributeError, TypeError:  # it is missing, its slot is empty, or it belongs to the metaclass
        pass
    return Unknown(name)
