"""The settings with which mypy checks users' programs, and the mistakes in its report."""

import re
from pathlib import Path

MYPY_SETTINGS = """
[mypy]
# Only optional features of other libraries import these. Reading them would take a third of the time.
[mypy-IPython.*,matplotlib.*,matplotlib_inline.*,numpy.*,pandas.*,PIL.*]
follow_imports = skip
follow_imports_for_stubs = True
"""


def mistakes_in(report: str) -> set[tuple[str, int]]:
    return {(Path(file).name, int(line)) for file, line in re.findall(r"(\S+\.py):(\d+):.* error", report)}
