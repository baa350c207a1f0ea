"""The one reader of a program's functions. It yields what a function names, with the values and the lines.

It needs no source, so it also works in frozen programs. It follows names, not data: it knows nothing of arguments, of
the results of calls, or of assignments. Where it cannot tell the value of a name, it says `Unknown`.
"""

import builtins
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from importlib.util import resolve_name
from inspect import getattr_static
from types import FunctionType, MethodType
from typing import Any, Literal, NamedTuple

from calliope.runtime.functions.bytecode import Arguments, Block, Import, block_of, closure_of, defaults_of, globals_of
from calliope.runtime.functions.lookups import IMPORT_ERRORS, Unknown, attribute_of, variable_in

type Origin = Literal["global", "builtin", "closure", "default", "import"]
type _Locals = dict[str, tuple[Origin, Any]]


class Use(NamedTuple):
    """A place where a function names something from outside.

    Attributes:
        function: the function.
        line: the line in its file.
        origin: where the first name comes from. "import" is an import statement inside the function.
        names: the name and its attributes, such as `("datetime", "now")`.
        values: the value of each of `names`. It ends early, with an `Unknown`, if the reader cannot tell one.
        is_called: whether the function calls it there, and does not just pass it on.
        arguments: those of that call; None if the reader cannot tell them, as with `**fields`.
    """

    function: FunctionType
    line: int
    origin: Origin
    names: tuple[str, ...]
    values: tuple[Any, ...]
    is_called: bool
    arguments: Arguments | None

    @property
    def name(self) -> str:
        """The dotted name, as it is written."""
        return ".".join(self.names)

    @property
    def value(self) -> Any:
        """The value of the dotted name, or an `Unknown`."""
        return self.values[-1]


def uses_from(start: Any, *, follows: Callable[[Use], bool], load: bool) -> Iterator[Use]:
    """Yield the uses of a callable, and those of each helper whose use `follows` accepts. Each is read once."""
    waiting = functions_behind(start)
    for function in waiting:
        for use in uses_of(function, load=load):
            yield use
            if follows(use):
                waiting += [each for each in functions_behind(use.value) if each not in waiting]


def functions_behind(value: Any) -> list[FunctionType]:
    """Return the functions that a value is or wraps, as a method, `partial`, `cache` or another decorator does."""
    layers: list[Any] = []
    while (callable(value) or type(value) is classmethod) and id(value) not in map(id, layers):
        layers.append(value)
        if type(value) in (MethodType, classmethod, staticmethod):
            value = value.__func__
        elif type(value) is FunctionType:
            value = vars(value).get("__wrapped__")
        else:
            value = value.func if type(value) is partial else getattr_static(value, "__wrapped__", None)
    return [each for each in layers if type(each) is FunctionType]


def uses_of(function: FunctionType, *, load: bool) -> Iterator[Use]:
    """Yield the uses of one function, with those of its lambdas, generators and inner functions.

    With `load`, this runs the imports that the values need. One that fails gives an `Unknown`.
    """
    block, closure = block_of(function), closure_of(function)
    known: _Locals = {name: ("default", value) for name, value in defaults_of(function).items()}
    known |= {name: ("closure", closure.get(name, Unknown(name))) for name in block.free}
    return _uses_in(function, block, known, load=load)


def _uses_in(function: FunctionType, block: Block, known: _Locals, *, load: bool) -> Iterator[Use]:
    variables = globals_of(function)
    for statement in block.imports:
        module = _module_of(statement, variables.get("__package__"), load=load)
        for name, attributes in statement.variables.items():
            known[name] = "import", _values_along(module, attributes, load=load)[-1]
    for line, is_global, names, is_called, arguments in block.mentions:
        if (found := _global(variables, names[0], load=load) if is_global else known.get(names[0])) is not None:
            values = _values_along(found[1], names[1:], load=load)
            yield Use(function, line, found[0], names, values, is_called, arguments)
    for inner in block.inner:
        if not inner.is_annotation:  # it never runs, and may name what only type checkers import
            yield from _uses_in(function, inner, {name: known[name] for name in inner.free if name in known}, load=load)


def _values_along(value: Any, attributes: Iterable[str], *, load: bool) -> tuple[Any, ...]:
    values = [value]
    for name in attributes:
        if type(values[-1]) is not Unknown:
            values.append(attribute_of(values[-1], name, load=load))
    return tuple(values)


def _global(variables: dict[str, Any], name: str, *, load: bool) -> tuple[Origin, Any]:
    if name not in variables and name in vars(builtins):
        return "builtin", vars(builtins)[name]
    return "global", variable_in(variables, name, load=load)


def _module_of(statement: Import, package: str | None, *, load: bool) -> Any:
    """Return the module from which an import statement takes its variables, or `Unknown`."""
    name = statement.module
    with suppress(*IMPORT_ERRORS):
        name = resolve_name(name, package)
        if load:
            __import__(name, fromlist=statement.wanted)
    if name not in sys.modules:
        return Unknown(name, sys.modules)
    return sys.modules[name if statement.wanted else name.partition(".")[0]]  # `import a.b` sets `a`
