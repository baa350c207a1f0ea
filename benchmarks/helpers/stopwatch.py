"""Measuring plain functions: how fast, how long, and what memory they leave in use."""

import time
import tracemalloc
from collections.abc import Callable, Sequence


def rate[T](function: Callable[[T], object], arguments: Sequence[T]) -> float:
    """Call a function with each argument in turn; return calls per second."""
    began = time.perf_counter()
    for argument in arguments:
        function(argument)
    return len(arguments) / (time.perf_counter() - began)


def rate_of_repeating(function: Callable[[], object], times: int) -> float:
    """Call a function `times` times; return calls per second."""
    began = time.perf_counter()
    for _ in range(times):
        function()
    return times / (time.perf_counter() - began)


def milliseconds(function: Callable[[], object]) -> float:
    """Return how long a call takes; freeing its result is not counted."""
    began = time.perf_counter()
    result = function()
    elapsed = time.perf_counter() - began
    del result
    return 1000 * elapsed


def memory(build: Callable[[], object]) -> float:
    """Return the bytes that a function's result keeps allocated, measured by tracemalloc."""
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        built = build()
        after, _ = tracemalloc.get_traced_memory()
        del built
    finally:
        tracemalloc.stop()
    return after - before
