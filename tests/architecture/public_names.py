"""The public modules, which `docs/reference/compatibility.md` lists, and their names."""

import re
from pathlib import Path
from types import ModuleType

WITH_EXTRAS = {"calliope.domain": ["SqlTransaction", "SqlView"], "replication": ["NodeDocuments"]}

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "compatibility.md"


def public_modules() -> list[str]:
    """Return the modules in the table of the page on compatibility."""
    rows = [line for line in PAGE.read_text().splitlines() if line.startswith("|")]
    return sorted(re.findall(r"`([\w.]+)`", "".join(rows)))


def public_names(module: ModuleType) -> list[str]:
    """Return the names in `__all__`, and those that need an extra."""
    return module.__all__ + WITH_EXTRAS.get(module.__name__, [])
