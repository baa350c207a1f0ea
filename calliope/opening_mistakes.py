"""`OpenedByAsyncWith`: explains the usual mistakes with a class that is used as `async with Class.open(…)`."""

import os
from collections.abc import Awaitable
from inspect import isawaitable  # noqa: TID251
from types import CoroutineType
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, Self, TypeGuard

_OWN_PACKAGES = ("calliope.", "replication.")


class OpenedByAsyncWith:
    """Replaces Python's errors for `await`, a plain `with`, and a path given to the constructor."""

    _without_asyncio: ClassVar[str] = ""
    """What a program that is not asynchronous can use instead, as the end of a sentence."""

    if not TYPE_CHECKING:  # type checkers must keep reporting these mistakes before the program runs

        def __new__(cls, *arguments: Any, **options: Any) -> Self:
            """Refuse a path or URL. The constructor of an application's subclass may well take one."""
            first = arguments[0] if arguments else options.get("url")
            if isinstance(first, str | os.PathLike) and cls.__module__.startswith(_OWN_PACKAGES):
                raise TypeError(f"{cls.__name__}(…) takes no path or URL; {_remedy(cls)}")
            return super().__new__(cls)

        def __await__(self) -> NoReturn:
            raise TypeError(f"a {type(self).__name__} cannot be awaited; {_remedy(type(self))}")

        def __enter__(self) -> NoReturn:
            name = type(self).__name__
            raise TypeError(f"a {name} cannot be used in a plain `with`; {_remedy(type(self))}{self._without_asyncio}")

        def __exit__(self, *_: object) -> None:
            """Do nothing. Without this method, Python would not call `__enter__`."""


def must_be_awaited(result: object) -> TypeGuard[Awaitable[Any]]:
    """Return whether the result of a user's function is awaitable, and not only in order to explain a mistake.

    A plain function may well return a journal, as `journals.pop` does.
    """
    if type(result) is CoroutineType:
        return True
    return isawaitable(result) and getattr(type(result), "__await__", None) is not vars(OpenedByAsyncWith)["__await__"]


def _remedy(cls: type) -> str:
    return f"write `async with {cls.__name__}.open(…) as {cls.__name__.lower()}:`"
