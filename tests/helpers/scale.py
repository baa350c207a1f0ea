"""How much the long tests try: a tenth in CI, and everything in `make soak FULL=1`."""

import os

FULL = os.environ.get("FULL", "") not in ("", "0")


def scaled(count: int) -> int:
    """Return the number of seeds, examples or steps to run, given the number of a full run."""
    return count if FULL else max(1, count // 10)
