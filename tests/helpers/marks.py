"""Notes the marks that this process puts into the machine's memory, so that a test can lose them as a reboot does."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from calliope.stores.replica import memory_marks

_SYSTEM = memory_marks._system
_names: set[str] = set()


class _Noting:
    def shm_open(self, name: str, *arguments: int) -> int:
        _names.add(name)
        return _SYSTEM.shm_open(name, *arguments)

    def shm_unlink(self, name: str) -> None:
        _names.discard(name)
        _SYSTEM.shm_unlink(name)


def reboot() -> None:
    """Lose all marks in memory."""
    while _names:
        with suppress(FileNotFoundError):  # another process has taken it
            _SYSTEM.shm_unlink(_names.pop())


def lose_all_marks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every start find no mark in memory, as after a reboot or on Windows."""
    monkeypatch.setattr(memory_marks, "_system", None)


@contextmanager
def noting_marks() -> Iterator[None]:
    """Note the marks while the block runs, and leave none behind."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(memory_marks, "_system", _SYSTEM and _Noting())
        yield
    reboot()
