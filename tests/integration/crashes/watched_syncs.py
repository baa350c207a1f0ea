"""Builds and controls `watched_syncs.c`."""

import ctypes
import os
import shutil
import subprocess
import sys
from pathlib import Path

CAN_WATCH = sys.platform == "linux" and bool(shutil.which("cc"))


def watching_environment(folder: Path) -> dict[str, str]:
    """Build the library in a folder, and return the environment of a process that uses it."""
    library = folder.absolute() / "watched_syncs.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"), "-ldl"], check=True)
    return os.environ | {"LD_PRELOAD": str(library)}


def variable(name: str) -> ctypes.c_int:
    """Return a variable of the library, in such a process."""
    return ctypes.c_int.in_dll(ctypes.CDLL(None), name)
