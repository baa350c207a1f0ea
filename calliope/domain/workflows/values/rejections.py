"""`Rejections`: the exceptions that count as answers. They are stored, and raised again on replay."""

from collections.abc import Iterator
from typing import Any

from calliope.domain.jobs.data import why_not_plain
from calliope.domain.reacting.parked import text_of
from calliope.domain.rejection import Rejection
from calliope.domain.workflows.errors import WorkflowCodeError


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
            WorkflowCodeError: its class is unknown.
        """
        name, module, arguments, attributes = form
        named = [each for each in self._all_classes() if each.__qualname__ == name]
        if not named:
            raise WorkflowCodeError(f"a stored rejection has the class {name}, which is not among the rejections")
        kind = next((each for each in reversed(named) if each.__module__ == module), named[-1])  # it may have moved
        error = kind.__new__(kind)  # `__init__` may need other arguments than `args`
        BaseException.__init__(error, *arguments)
        vars(error).update(attributes)
        return error

    def _all_classes(self) -> Iterator[type[Exception]]:
        waiting = list(self.classes)
        for each in waiting:
            yield each
            waiting += each.__subclasses__()


def stored_rejection(error: Exception) -> list[Any]:
    """Return the class of an exception, its `args`, and those attributes that are plain data."""
    attributes = {name: each for name, each in vars(error).items() if why_not_plain(each) is None}
    arguments = list(error.args) if why_not_plain(list(error.args)) is None else [text_of(error)]
    return [type(error).__qualname__, type(error).__module__, arguments, attributes]
