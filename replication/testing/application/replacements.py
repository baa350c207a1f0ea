"""Replaces the system's timers, random bytes and worker threads for the tasks of a `VirtualLoop`.

Each function is replaced once, where it is defined; `calliope/runtime/system.py` says what that means for our code.
Outside a virtual loop, a replacement calls the real function. So other threads are not affected, and neither is a
module that is imported meanwhile and keeps a replacement. The wall clock is in `wall_clocks.py`.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from pkgutil import resolve_name
from typing import Any
from unittest.mock import patch

import anyio.lowlevel

from calliope.flow.operators.pace import end_slice
from replication.testing.application.virtual_loop import VirtualLoop

Replacements = Mapping[str, Callable[..., Any]]
"""By the full name of a function, its replacement. That gets the loop, and then the arguments of the call."""


def _random_bytes(loop: VirtualLoop, count: int) -> bytes:
    return loop.random.randbytes(count)


async def _in_this_thread(_loop: VirtualLoop, function: Callable[..., Any], *arguments: Any, **_options: Any) -> Any:
    await anyio.lowlevel.checkpoint()
    return copy_context().run(function, *arguments)


TIMERS: Replacements = {
    "time.monotonic": VirtualLoop.time,
    "time.perf_counter": VirtualLoop.time,
    "time.sleep": VirtualLoop.skip,
}
CHANCE: Replacements = {
    "os.urandom": _random_bytes,
    "random._urandom": _random_bytes,  # the source of `secrets` and `SystemRandom`
}
THREADS: Replacements = {
    "anyio.to_thread.run_sync": _in_this_thread,
    "calliope.runtime.hurry.system.threads_compete": lambda _: False,  # real CPU time must not decide about timers
}


@contextmanager
def simulated(replacements: Replacements) -> Iterator[None]:
    """Replace some functions during the block."""
    with ExitStack() as stack:
        # A slice that began on one clock could last for days on the other.
        end_slice()
        stack.callback(end_slice)
        for name, virtual in replacements.items():
            stack.enter_context(patch(name, either(name, virtual)))
        yield


def either(name: str, virtual: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that calls `virtual` in a virtual loop, and otherwise the function of this name."""
    real = resolve_name(name)

    def call(*arguments: Any, **named: Any) -> Any:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            loop = None
        return virtual(loop, *arguments, **named) if isinstance(loop, VirtualLoop) else real(*arguments, **named)

    if isinstance(resolve_name(name.rpartition(".")[0]), type):
        return call  # it replaces a method
    return staticmethod(call)  # like a built-in function, it gets no `self` if a class keeps it as an attribute
