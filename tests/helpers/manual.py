"""The programs in a page of the manual."""

import re
import sys
from pathlib import Path
from types import ModuleType


def programs_in(page: str) -> list[str]:
    text = (Path(__file__).parents[2] / page).read_text(encoding="utf-8")
    programs = re.findall(r"^```python[^\n]*\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    assert programs
    return programs


def program_with(text: str, page: str) -> str:
    """Return the one program of a page that contains a text."""
    [program] = [each for each in programs_in(page) if text in each]
    return program


def module_of(program: str) -> ModuleType:
    """Return a new module with the definitions of a program. Its `main` does not run."""
    # Dataclasses and codecs look up the module of a class by its name.
    module = sys.modules["program_of_the_manual"] = ModuleType("program_of_the_manual")
    exec(program.replace("asyncio.run(main())", ""), vars(module))
    return module


def replaced(program: str, old: str, new: str) -> str:
    """Return a program with one change."""
    assert program.count(old) == 1, f"the program must contain {old!r} once"
    return program.replace(old, new)
