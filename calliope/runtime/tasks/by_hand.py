"""Whether this thread closes something "by hand": in one step, as in `__del__`, where no code can wait.

`calliope/flow/running/close_on_break.py` does that after a `break`.
"""

from threading import local


class _Hand(local):
    is_busy = False


HAND = _Hand()


def is_by_hand() -> bool:
    """Return whether the caller is being closed by hand, so that it must not wait."""
    return HAND.is_busy
