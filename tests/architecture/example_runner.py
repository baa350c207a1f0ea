"""Runs a file like `python -W error FILE`, with `calliope` already imported. A warning in the log fails it too.

python -m tests.architecture.example_runner FILE [PARTS OF EXPECTED WARNINGS]
"""

import logging
import logging.handlers
import os
import runpy
import sys
import warnings

import calliope  # noqa: F401 - only the package itself: an example must import everything else that it uses

if __name__ == "__main__":
    os.environ.clear()
    os.environ["PATH"] = ""
    warnings.simplefilter("error")
    sys.argv, expected = sys.argv[1:2], sys.argv[2:]
    logged = logging.handlers.BufferingHandler(sys.maxsize)
    logged.setLevel(logging.WARNING)
    logging.getLogger().addHandler(logged)
    runpy.run_path(sys.argv[0], run_name="__main__")
    messages = [record.getMessage() for record in logged.buffer]
    sys.exit("\n".join(each for each in messages if not any(part in each for part in expected)) or 0)
