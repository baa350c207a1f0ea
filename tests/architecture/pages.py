"""The pages of the manual, and the examples in them."""

import re
from pathlib import Path

from tests.architecture.imports import ROOT

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]


def examples_in(page: Path) -> list[str]:
    return re.findall(r"^```python\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


BLOCKS = [block for page in PAGES for block in examples_in(page)]
