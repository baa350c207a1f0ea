"""Notes to which program each task of a story belongs, and whether anything has seen its error."""

import asyncio
from contextvars import ContextVar
from typing import Any


class Task(asyncio.Task[Any]):
    """A task that shows two facts which asyncio keeps private."""

    _fut_waiter: object

    @property
    def has_unseen_error(self) -> bool:
        """Whether the task has failed, and nothing has awaited it or asked for its error."""
        return self._log_traceback

    @property
    def awaited(self) -> object:
        """The future for which the task waits, or None if the task can run."""
        return self._fut_waiter

    @property
    def function_name(self) -> str:
        """The name of the task in a story. Its own name has a number, which no seed decides."""
        return str(getattr(self.get_coro(), "__name__", "without a name"))

    def cancel(self, msg: Any = None) -> bool:
        """Cancel the task, unless it has ended. asyncio would then mark its error as seen."""
        return not self.done() and super().cancel(msg)


PROGRAM: ContextVar[list[Task] | None] = ContextVar("program", default=None)
"""All tasks of the program to which the current task belongs."""


def create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Task:
    """Create a task, and note it with the program that starts it. This is the task factory of a story's loop."""
    task = Task(coroutine, loop=loop, **options)
    if (program := PROGRAM.get()) is not None:
        program.append(task)
    return task
