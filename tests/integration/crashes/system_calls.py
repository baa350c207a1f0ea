"""Lists the system calls of a program with strace."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

PATIENCE_SECONDS = 300


def has_strace() -> bool:
    """Return whether strace is installed, and may trace a process here."""
    return bool(shutil.which("strace")) and not subprocess.call(["strace", "true"], stderr=subprocess.DEVNULL)


def traced(names: str, trace: Path, module: str, *arguments: str) -> Iterator[str]:
    """Run a module, and yield the calls of all its threads and processes, with the path of each file descriptor.

    A write to the standard output counts when it starts, and any other call when it ends.
    """
    command = ["strace", "-f", "-y", "-o", trace, "-e", f"trace={names}", sys.executable, "-m", module, *arguments]
    subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=PATIENCE_SECONDS)
    begun: dict[str, str] = {}
    for line in trace.read_text().splitlines():
        thread, call = line.split(maxsplit=1)
        if call.endswith("<unfinished ...>") and not call.startswith("write(1<"):
            begun[thread] = call.removesuffix(" <unfinished ...>")
        elif not call.startswith("<... "):
            yield call
        elif thread in begun:
            yield begun.pop(thread) + call.partition("resumed>")[2]
