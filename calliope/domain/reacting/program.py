"""Identifies the program that wrote a note, and tells whether it has certainly ended.

Only Linux provides enough information: a process id is unique only within one boot and one process namespace, and only
together with the start time of the process. On other systems a program is never known to have ended, and others wait
for signs of life instead.
"""

import os
from pathlib import Path

from calliope.runtime.boots import boot_id

_NAMESPACE = Path("/proc/self/ns/pid")

_STARTED = 19
"""The index of the start time in `/proc/<pid>/stat`, counted after the name of the program."""


def this_program() -> str:
    """Return a text that distinguishes this process from all others, or an empty text."""
    place, pid = _place(), os.getpid()
    started = _start_of(pid)
    return f"{place} {pid} {started}" if place and started else ""


def is_gone(program: str) -> bool:
    """Return whether a program, as identified by `this_program`, has certainly ended."""
    place, _, process = program.rpartition(" ")[0].rpartition(" ")
    if not place or place != _place():
        return False
    started = _start_of(int(process))
    return not _exists(int(process)) if started is None else started != program.rpartition(" ")[2]


def _exists(pid: int) -> bool:
    """Return whether a process exists, also if `/proc` hides it from this user."""
    try:
        os.kill(pid, 0)
    except (OSError, OverflowError) as error:
        return isinstance(error, PermissionError)
    return True


def _place() -> str:
    """Return the boot id and the process namespace of this machine, or an empty text."""
    try:
        return f"{boot} {os.readlink(_NAMESPACE)}" if (boot := boot_id()) else ""
    except OSError:
        return ""


def _start_of(pid: int) -> str | None:
    """Return when a process started, in ticks since the boot; an empty text if it has ended; None if unknown."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return "" if fields[0] in ("Z", "X") else fields[_STARTED]
