"""The programs in a page of the manual."""

import re
from pathlib import Path


def programs_in(page: str) -> list[str]:
    text = (Path(__file__).parents[2] / page).read_text(encoding="utf-8")
    programs = re.findall(r"^```python[^\n]*\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    assert programs
    return programs
