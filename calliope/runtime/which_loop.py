"""Whether the caller runs on trio or on asyncio."""

import sys
from typing import Any


def loaded_trio() -> Any:
    """Return the module `trio`, or None if the program has not imported it and therefore cannot run on it.

    Calliope never imports trio itself: that would add a quarter to the start of every program that uses asyncio.
    """
    trio = sys.modules.get("trio")
    # Another library may have imported a trio that is too old for Calliope, or another thread may be importing it now.
    return trio if hasattr(getattr(trio, "lowlevel", None), "in_trio_task") else None


def in_trio() -> bool:
    """Return whether the caller runs in a trio task."""
    trio = loaded_trio()
    return trio is not None and trio.lowlevel.in_trio_task()


def in_trio_run() -> bool:
    """Return whether the caller runs in the thread of trio's loop, also between its tasks."""
    trio = loaded_trio()
    return trio is not None and trio.lowlevel.in_trio_run()
