"""`Rejections`: the exceptions that count as answers. They are stored, and raised again on replay."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, get_type_hints
from uuid import UUID

from calliope.domain.jobs.data import DataType, why_not_plain
from calliope.domain.reacting.parked import text_of
from calliope.domain.rejection import Rejection
from calliope.domain.workflows.errors import WorkflowCodeError
from calliope.domain.workflows.values.stored import stored, type_of, value_of
from calliope.errors import EventEncodingError

_SIMPLE = {each.__name__: each for each in (Decimal, UUID, datetime, date, time, timedelta)}
"""The classes that need no annotation, by their stored names."""


class Rejections:
    """`Rejection` and the classes that a program has declared, with their subclasses.

    Attributes:
        classes: for `except`.

    Raises:
        TypeError: one of them is no class of exceptions.
    """

    def __init__(self, declared: type[Exception] | tuple[type[Exception], ...]) -> None:
        self.classes = (Rejection, *(declared if isinstance(declared, tuple) else [declared]))
        if not all(isinstance(each, type) and issubclass(each, Exception) for each in self.classes):
            raise TypeError(f"rejections must be a class of exceptions, or a tuple of them, not {declared!r:.200}")

    def rebuilt(self, form: list[Any]) -> Exception:
        """Return the exception for what `stored_rejection` has returned. A stored name imports nothing.

        Raises:
            WorkflowCodeError: its class is unknown, or an attribute does not fit its declared type.
        """
        name, module, arguments, attributes, *typed = form
        named = [each for each in self._all_classes() if each.__qualname__ == name]
        if not named:
            raise WorkflowCodeError(f"a stored rejection has the class {name}, which is not among the rejections")
        kind = next((each for each in reversed(named) if each.__module__ == module), named[-1])  # it may have moved
        error = kind.__new__(kind)  # `__init__` may need other arguments than `args`
        BaseException.__init__(error, *arguments)
        vars(error).update(attributes)
        for attribute, simple, value in typed:
            try:
                vars(error)[attribute] = value_of(value, _type_of_attribute(kind, attribute, simple))
            except TypeError, ValueError:  # its text may show the value
                raise WorkflowCodeError(f"the stored {name}.{attribute} does not fit its declared type") from None
        return error

    def _all_classes(self) -> Iterator[type[Exception]]:
        waiting = list(self.classes)
        for each in waiting:
            yield each
            waiting += each.__subclasses__()


def stored_rejection(error: Exception) -> list[Any]:
    """Return the class of an exception, its `args`, its plain attributes, and then an entry for each typed one.

    It leaves out an attribute that is not data, such as a response, and one whose type a replay could not know.
    """
    kind, plain, typed = type(error), {}, []
    for name, value in vars(error).items():
        if why_not_plain(value) is None:
            plain[name] = value
            continue
        simple = type(value).__name__ if type(value) in _SIMPLE.values() else None
        with suppress(TypeError, EventEncodingError):
            typed.append([name, simple, stored(value, _type_of_attribute(kind, name, simple))])
    arguments = list(error.args) if why_not_plain(list(error.args)) is None else [text_of(error)]
    return [kind.__qualname__, kind.__module__, arguments, plain, *typed]


def _type_of_attribute(kind: type[Exception], name: str, simple: str | None) -> DataType:
    """Return a simple type, or else what the class or the parameter of its `__init__` declares."""
    hints: dict[str, Any] = {}
    for each in (kind.__init__, kind):
        with suppress(NameError):  # a name that only type checkers import
            hints |= get_type_hints(each, include_extras=True)
    return type_of(_SIMPLE[simple] if simple else hints.get(name, Any))
