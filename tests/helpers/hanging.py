"""Ends a test that hangs, and shows where it waits. Otherwise the whole run would hang, without a name.

Plugins for timeouts show only threads, but an asynchronous test waits in a task. pytest-xdist replaces the worker.
"""

import asyncio
import faulthandler
import gc
import math
import os
import threading
import time
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from tests.helpers.scale import FULL

SECONDS = float(os.environ.get("CALLIOPE_TEST_HANG_SECONDS", "600"))
"""Far more than any test needs. A long test gets three times as much."""


class Watchdog:
    """A plugin for pytest. Create it while no output is captured."""

    def __init__(self) -> None:
        self._output = os.dup(2)
        self._test = "", math.inf
        threading.Thread(target=self._watch, name="watchdog of tests", daemon=True).start()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        factor = math.inf if FULL else 3 if item.get_closest_marker("soak") else 1
        self._test = item.nodeid, time.monotonic() + factor * SECONDS
        try:
            return (yield)
        finally:
            self._test = "", math.inf

    def _watch(self) -> None:
        now, pause = time.monotonic, threading.Event().wait  # tests patch `time`
        while now() < self._test[1]:
            pause(SECONDS / 10)
        try:
            os.write(self._output, f"\n{self._test[0]} hangs.\n".encode())
            faulthandler.dump_traceback(self._output)
            gc.unfreeze()
            for task in gc.get_objects():
                if issubclass(type(task), asyncio.Task) and not task.done():
                    os.write(self._output, f"\n{task.get_name()} awaits:\n{''.join(_awaits(task.get_coro()))}".encode())
        finally:
            os._exit(1)


def _awaits(awaited: Any) -> Iterator[str]:
    while awaited is not None:
        if type(awaited).__name__.startswith("async_generator_"):  # one step of a generator, which it does not show
            awaited = gc.get_referents(awaited)[0]
        if frame := getattr(awaited, "cr_frame", None) or getattr(awaited, "ag_frame", None):
            yield f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}\n'
        awaited = getattr(awaited, "cr_await", None) or getattr(awaited, "ag_await", None)
