"""The one reader of the bytecode and the variables of a program's functions. It yields what a function names.

It needs no source, so it also works in frozen programs. It follows names, not data: it knows nothing of arguments, of
the results of calls, or of assignments. Where it cannot tell the value of a name, it says `Unknown`.
"""

import dis
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from importlib.util import resolve_name
from inspect import getattr_static
from types import CodeType, FunctionType, MethodType
from typing import Any, Literal, NamedTuple

from calliope.runtime.functions.lookups import IMPORT_ERRORS, Unknown, attribute_of, variable_in

type Origin = Literal["global", "builtin", "closure", "default", "import"]
type _Locals = dict[str, tuple[Origin, Any]]

_GLOBAL_LOADS = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS")
_LOCAL_LOADS = ("LOAD_FAST", "LOAD_DEREF", "LOAD_FROM_DICT_OR_DEREF", "STORE_FAST_LOAD_FAST")
_FILLERS = ("EXTENDED_ARG", "NOP")


class Use(NamedTuple):
    """A place where a function names something from outside.

    Attributes:
        function: the function.
        line: the line in its file.
        origin: where the first name comes from. "import" is an import statement inside the function.
        names: the name and its attributes, such as `("datetime", "now")`.
        values: the value of each of `names`. It ends early, with an `Unknown`, if the reader cannot tell one.
        is_called: whether the function calls it there, and does not just pass it on.
    """

    function: FunctionType
    line: int
    origin: Origin
    names: tuple[str, ...]
    values: tuple[Any, ...]
    is_called: bool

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
    while value is not None and not any(value is each for each in layers):
        layers.append(value)
        if type(value) in (MethodType, classmethod, staticmethod):
            value = value.__func__
        else:
            value = value.func if type(value) is partial else getattr_static(value, "__wrapped__", None)
    return [each for each in layers if type(each) is FunctionType]


def uses_of(function: FunctionType, *, load: bool) -> Iterator[Use]:
    """Yield the uses of one function, with those of its lambdas, generators and inner functions.

    With `load`, this runs the imports that the values need. One that fails gives an `Unknown`.
    """
    return _uses_within(function, function.__code__, _locals_of(function), load=load)


def _uses_within(function: FunctionType, code: CodeType, known: _Locals, *, load: bool) -> Iterator[Use]:
    yield from _uses_in(function, code, known, load=load)
    for inner in _inner_code(code):
        if inner.co_name != "__annotate__":  # it never runs, and may name what only type checkers import
            inherited = {name: known[name] for name in inner.co_freevars if name in known}
            yield from _uses_within(function, inner, inherited, load=load)


def _uses_in(function: FunctionType, code: CodeType, known: _Locals, *, load: bool) -> Iterator[Use]:
    """Yield the uses in one block of code, and add the variables that it imports to `known`."""
    steps = [each for each in dis.get_instructions(code) if each.opname not in _FILLERS]
    for index, step in enumerate(steps):
        if step.opname == "IMPORT_NAME":
            known.update(_imported(function, steps, index, load=load))
            continue
        if step.opname in _GLOBAL_LOADS:
            if step.opname == "LOAD_NAME" and step.argval == "__name__":  # each class body begins with it
                continue
            loaded = [(step.argval, _global(function, step.argval, load=load))]
        elif step.opname.startswith(_LOCAL_LOADS) and step.opname != "LOAD_FAST_AND_CLEAR":
            both = step.argval if type(step.argval) is tuple else (step.argval,)  # one instruction can load two
            loaded = [(name, known.get(name)) for name in both[step.opname.startswith("STORE") :]]
        else:
            continue
        for place, (name, found) in enumerate(loaded, 1):
            if found is not None:
                attributes, is_called = _attributes_after(steps, index) if place == len(loaded) else ([], False)
                line = step.line_number or code.co_firstlineno
                values = _values_along(found[1], attributes, load=load)
                yield Use(function, line, found[0], (name, *attributes), values, is_called)


def _attributes_after(steps: list[dis.Instruction], index: int) -> tuple[list[str], bool]:
    """Return the attributes that follow the load of a name, and whether the last one is called."""
    attributes: list[str] = []
    while True:
        step = steps[index]
        if step.opname in ("LOAD_GLOBAL", "LOAD_ATTR") and (step.arg or 0) & 1:  # this bit prepares a call
            return attributes, True
        index += 1
        while steps[index].opname == "JUMP_FORWARD":  # as in `(a if x else b).name`
            target = steps[index].jump_target or 0
            index = next(place for place in range(index, len(steps)) if steps[place].offset >= target)
        if steps[index].opname != "LOAD_ATTR":
            return attributes, steps[index].opname == "PUSH_NULL"
        attributes.append(steps[index].argval)


def _values_along(value: Any, attributes: Iterable[str], *, load: bool) -> tuple[Any, ...]:
    values = [value]
    for name in attributes:
        if type(values[-1]) is not Unknown:
            values.append(attribute_of(values[-1], name, load=load))
    return tuple(values)


def _global(function: FunctionType, name: str, *, load: bool) -> tuple[Origin, Any]:
    if name not in function.__globals__ and name in function.__builtins__:
        return "builtin", function.__builtins__[name]
    return "global", variable_in(function.__globals__, name, load=load)


def _locals_of(function: FunctionType) -> _Locals:
    code = function.__code__
    positional = zip(
        reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()), strict=False
    )
    defaults = dict(positional) | (function.__kwdefaults__ or {})
    known: _Locals = {name: ("default", value) for name, value in defaults.items()}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        try:
            known[name] = "closure", cell.cell_contents
        except ValueError:  # the variable is not set yet
            known[name] = "closure", Unknown(name)
    return known


def _imported(function: FunctionType, steps: list[dis.Instruction], index: int, *, load: bool) -> _Locals:
    """Return the variables that the import statement at an index sets."""
    level, wanted, name = steps[index - 2].argval, steps[index - 1].argval, steps[index].argval
    module: Any = Unknown(name)
    with suppress(*IMPORT_ERRORS):
        name = resolve_name("." * level + name, function.__globals__.get("__package__"))
        module = Unknown(name, sys.modules)
        if load:
            __import__(name, fromlist=wanted or ())
        if name in sys.modules:
            module = sys.modules[name if wanted else name.partition(".")[0]]
    found: _Locals = {}
    attributes: list[str] = []
    for step in steps[index + 1 :]:
        if step.opname == "IMPORT_FROM":
            attributes.append(step.argval)
        elif step.opname.startswith("STORE_"):
            variable = step.argval[0] if type(step.argval) is tuple else step.argval
            found[variable], attributes = ("import", _values_along(module, attributes, load=load)[-1]), []
            if not wanted:
                break
        elif wanted:
            break
    return found


def _inner_code(code: CodeType) -> list[CodeType]:
    return [each for each in code.co_consts if isinstance(each, CodeType)]
