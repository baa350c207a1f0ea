"""`OutboxKeys`: lends the keys of personal data to the threads of an application that may fork."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from weakref import WeakSet, finalize

from calliope.personal.keyring import Keyring

_lock = threading.Lock()
_opened: "WeakSet[OutboxKeys]" = WeakSet()


class OutboxKeys:
    """Opens a keyring at its first use, and again after a fork.

    Attributes:
        keyring: as given.
    """

    def __init__(self, keyring: Keyring) -> None:
        self.keyring = keyring
        finalize(self, keyring.close)

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Let this thread use the keyring during the block."""
        with _lock:
            if self not in _opened:
                self.keyring.open()
                _opened.add(self)
            try:
                yield
            finally:  # nothing tells an idle web worker that a person was forgotten, so it keeps no key in memory
                self.keyring.clear()


def _before_fork() -> None:
    """Close all key stores: two processes must not share a connection to SQLite or PostgreSQL."""
    _lock.acquire()
    while _opened:
        _opened.pop().keyring.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_lock.release, after_in_child=_lock.release)
