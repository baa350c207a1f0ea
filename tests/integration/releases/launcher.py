"""Runs `program.py` in a process of its own: `launcher.py DESCRIPTOR SECONDS`. `PYTHONPATH` decides the release.

The clock of the process is SECONDS ahead. It is set before any import, because modules keep the functions.
"""

import runpy
import sys
import time
from pathlib import Path

if __name__ == "__main__":
    ahead_seconds, real_nanoseconds = int(sys.argv[2]), time.time_ns
    time.time_ns = lambda: real_nanoseconds() + ahead_seconds * 10**9
    time.time = lambda: time.time_ns() / 10**9
    runpy.run_path(str(Path(__file__).with_name("program.py")), run_name="__main__")
