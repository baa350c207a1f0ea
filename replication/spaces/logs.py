"""Puts the name of a space before each line that the library logs for it. Nodes and views know nothing of spaces.

A filter would see the records of only one logger, and the handlers belong to the application. So this wraps the
factory of log records, when the first space opens.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any

_space: ContextVar[str] = ContextVar("space", default="")


@contextmanager
def logging_for(space: str) -> Iterator[None]:
    """Name a space in the lines of a block, and of the tasks that it starts."""
    _wrap_factory()
    token = _space.set(space)
    try:
        yield
    finally:
        _space.reset(token)


@cache
def _wrap_factory() -> None:
    make = logging.getLogRecordFactory()

    def make_named(*arguments: Any, **options: Any) -> logging.LogRecord:
        record = make(*arguments, **options)
        if (space := _space.get()) and _lacks_space(record.name or ""):
            record.msg = f"space {space}: {record.msg}"
        return record

    logging.setLogRecordFactory(make_named)


def _lacks_space(logger: str) -> bool:
    return logger.partition(".")[0] in ("calliope", "crdts", "replication") and logger != "calliope.hub"
