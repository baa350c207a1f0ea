"""`lifespan`: keeps the parts of a service open, and stops the server if one of them fails.

A failed background task ends its `async with` block. In a plain lifespan that closes the journal, but the server goes
on accepting requests, and no supervisor learns that it should restart the process.
"""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import wraps

import anyio
from anyio.abc import TaskStatus

from calliope.runtime.background_tasks import OwnedTasks
from calliope.web.stopping import stop_server
from calliope.web.unsupported import warn_of_daphne

_log = logging.getLogger("calliope.web")


def lifespan[**P, T](opened: Callable[P, AsyncIterator[T]]) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Make a lifespan from an async generator function, as `contextlib.asynccontextmanager` does.

    If a projection, a process manager or another part fails while the service runs, the error is logged at once and the
    server stops as after SIGTERM. The lifespan then ends with that error.
    """
    warn_of_daphne(getattr(opened, "__name__", "the lifespan"))
    plain = asynccontextmanager(opened)

    @wraps(opened)
    def supervising(*arguments: P.args, **named: P.kwargs) -> AbstractAsyncContextManager[T]:
        return supervised(plain(*arguments, **named))

    return supervising


@asynccontextmanager
async def supervised[T](parts: AbstractAsyncContextManager[T]) -> AsyncIterator[T]:
    """Enter a context manager in a task of its own, so that its failure stops the server instead of the block."""
    has_ended, has_closed = anyio.Event(), anyio.Event()
    failures: list[Exception] = []

    async def keep_open(task_status: TaskStatus[T]) -> None:
        has_started = False
        try:
            async with parts as value:
                task_status.started(value)
                has_started = True
                await has_ended.wait()
        except Exception as error:
            if not has_started:
                raise
            failures.append(error)
            if not has_ended.is_set():
                _log.critical("a part of this service failed, so its server stops: %s", error, exc_info=error)
                if not await stop_server():
                    _log.critical("this server handles no SIGTERM, so it goes on without its parts; restart it")
        finally:
            has_closed.set()

    async with OwnedTasks() as tasks:
        yield await tasks.start(keep_open)
        has_ended.set()
        await has_closed.wait()
    if failures:
        raise failures[0]
