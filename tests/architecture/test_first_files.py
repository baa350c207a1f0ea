"""Each folder of the three packages tells a newcomer which file to read first."""

import ast
import re
from pathlib import Path

import pytest

from tests.architecture.imports import MODULES, ROOT

FOLDERS = sorted({file.parent for file in MODULES.values()})

FILE = r"`?(?P<file>[\w./-]+\.py)`?"
POINTERS = (
    rf"\b(?:start|begin)\s+(?:reading\s+)?(?:at|with)\s+{FILE}",
    rf"\bread\s+first:\s+{FILE}",
    rf"\bread\s+{FILE}\s+first",
    rf"^ *{FILE} .*\bstart (?:reading )?here",  # a row in a table of files
)


def first_files_of(folder: Path) -> list[str]:
    """Return the files at which the docstring of a folder tells the reader to start."""
    docstring = ast.get_docstring(ast.parse((folder / "__init__.py").read_text(encoding="utf-8"))) or ""
    return [
        match["file"] for pointer in POINTERS for match in re.finditer(pointer, docstring, re.IGNORECASE | re.MULTILINE)
    ]


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: str(folder.relative_to(ROOT)))
def test_a_folder_names_an_existing_file_to_read_first(folder: Path):
    names = first_files_of(folder)
    assert names, "add to the docstring of its __init__.py: Start reading at `name.py`."
    assert [name for name in names if not (folder / name).is_file()] == []
