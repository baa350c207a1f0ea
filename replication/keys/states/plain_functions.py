"""A function from the user must stay within limits, and be synchronous: it has done all its work when it returns."""

from inspect import isasyncgen, isawaitable, isgenerator
from typing import Any

from calliope.limits import PAYLOAD_BYTES_MAX, REQUEST_BYTES_MAX, REQUEST_EVENTS_MAX
from crdts import Operation
from crdts.causality.allowance import Allowance

OF_AN_UPDATE = Allowance(REQUEST_EVENTS_MAX, PAYLOAD_BYTES_MAX, REQUEST_BYTES_MAX)
"""What the function of one update may change."""


def check_has_run(result: Any, what: str) -> None:
    """Check by its result that a function has run.

    Raises:
        TypeError: it is an `async def` or a generator, which has not done anything yet.
    """
    if result is None or type(result) is Operation:  # the usual results; the tests below are slow
        return
    if isgenerator(result) or isasyncgen(result) or isawaitable(result):
        if hasattr(result, "close"):
            result.close()
        raise TypeError(f"{what} must be a plain function, not an `async def` or a generator: it has not run")
