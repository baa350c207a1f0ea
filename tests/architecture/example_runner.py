"""Runs a file like `python -W error FILE`, with `calliope` already imported.

python -m tests.architecture.example_runner FILE
"""

import os
import runpy
import sys
import warnings

import calliope  # noqa: F401 - only the package itself: an example must import everything else that it uses

if __name__ == "__main__":
    os.environ.clear()
    os.environ["PATH"] = ""
    warnings.simplefilter("error")
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
