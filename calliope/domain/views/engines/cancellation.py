"""Keeps an engine usable after a cancelled statement, in all versions of SQLAlchemy.

SQLAlchemy closes a connection whose statement was cancelled. A cancel scope of anyio then cancels the closing too.
Before 2.0.55 and 2.1.6 it may then keep the dead connection, so that a later statement fails or hangs.

If several statements of one connection are cancelled, SQLAlchemy closes it for each. With aiosqlite, only the first
of these calls would return.
"""

import asyncio
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from sqlalchemy.ext.asyncio import AsyncEngine


def survive_cancellations(engine: AsyncEngine) -> None:
    """Let an engine discard a connection even if closing it is cancelled. No event of SQLAlchemy can do that."""
    dialect: Any = engine.dialect
    if not isinstance(dialect.do_terminate, _Terminate):
        dialect.do_terminate = _Terminate(dialect.do_terminate)


@dataclass(frozen=True)
class _Terminate:
    terminate: Callable[[Any], None]
    closing: set[int] = field(default_factory=set, compare=False)

    def __call__(self, connection: Any) -> None:
        if id(connection) in self.closing:
            return
        self.closing.add(id(connection))
        is_cancelled = isinstance(sys.exception(), asyncio.CancelledError)
        try:
            self.terminate(connection)
        except asyncio.CancelledError:
            if not is_cancelled:  # otherwise SQLAlchemy raises the first cancellation next
                raise
        finally:
            self.closing.remove(id(connection))
