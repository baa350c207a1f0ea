"""Decides how often a writer checks that its key file still exists. Each check takes several system calls.

A lone value is checked before it is encrypted. A request of several events is checked before its first value and after
its last one, so it is refused if the file vanishes in between.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

type Check = Callable[[], None]

_checks: ContextVar[set[Check] | None] = ContextVar("calliope_key_file_checks", default=None)
"""The checks that the current request has made. A keyring cannot keep them, because threads share that of an outbox."""


def check_for_value(check: Check) -> None:
    """Make a check, unless the current request has made it already."""
    if (made := _checks.get()) is None:
        check()
    elif check not in made:
        check()
        made.add(check)


@contextmanager
def one_request() -> Iterator[None]:
    """Make each check only once within a block, and again at its end. The block must not await."""
    with _checks.set(made := set[Check]()):
        yield
    for check in made:
        check()
