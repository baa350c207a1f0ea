"""Detects forks: a child process must not use the connections and threads of its parent, nor hold its locks."""

import os

_count = 0

_kept: dict[int, os.stat_result] = {}
"""The descriptors that children do not get, and their files. An entry is outdated if its number has another file."""


def fork_count() -> int:
    """Return a number that differs between a process and its forked children. This is faster than `os.getpid`."""
    return _count


def keep_from_children(descriptor: int) -> None:
    """Let a lock or a socket end with this process, also if a forked child lives on, such as one of a process pool."""
    if hasattr(os, "register_at_fork"):
        _kept[descriptor] = os.fstat(descriptor)


def _begin_child() -> None:
    global _count
    _count += 1
    while _kept:
        descriptor, file = _kept.popitem()
        try:
            is_same = os.path.samestat(file, os.fstat(descriptor))
        except OSError:  # the parent has closed it
            continue
        if is_same:  # the number stays taken, because its owner may still close it
            nothing = os.open(os.devnull, os.O_RDONLY)
            os.dup2(nothing, descriptor, inheritable=False)
            os.close(nothing)


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=_begin_child)
