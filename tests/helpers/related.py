"""Finds the tests of changed files, by their imports and by the table of source folders in `tests/README.md`.

Following imports further would not help: nearly every module is imported by `Node`.
"""

import re
from collections.abc import Iterable
from pathlib import Path

HEADING = "## The tests of a source folder"


def table_of(root: Path) -> dict[str, list[str]]:
    """Return the test folders and files of each source path, the nearest first. All paths begin at the root."""
    section = (root / "tests/README.md").read_text(encoding="utf-8").partition(HEADING)[2].partition("\n## ")[0]
    rows = [line.split("|", 2)[1:] for line in section.splitlines() if line.startswith("| `")]
    return {source: [f"tests/{path}" for path in _quoted(tests)] for cell, tests in rows for source in _quoted(cell)}


def row_of(file: str, table: dict[str, list[str]]) -> list[str]:
    """Return the tests of the innermost path of the table that contains a file."""
    return table.get(max((path for path in table if is_in(file, path)), key=len, default=""), [])


def is_in(file: str, path: str) -> bool:
    return f"{file}/".startswith(f"{path}/")


def distances(root: Path, changed: set[str], test_files: Iterable[str]) -> dict[str, int]:
    """Return the test files that concern the changed files.

    The distance is 0 for a file that has changed, 1 for one that names a changed module, and 2 or more for one in the
    row of a changed file, by its place in that row.
    """
    table = table_of(root)
    rows = [row_of(file, table) for file in changed]
    modules = {file.removesuffix(".py").replace("/", ".") for file in changed if file.endswith(".py")}
    found = {}
    for file in test_files:
        if file in changed:
            found[file] = 0
        elif modules & _names_in((root / file).read_text(encoding="utf-8")):
            found[file] = 1
        elif places := [place for row in rows for place, path in enumerate(row, 2) if is_in(file, path)]:
            found[file] = min(places)
    return found


def _names_in(source: str) -> set[str]:
    """Return the dotted names in a text, as an import or a patch by name has them."""
    dotted = re.findall(r"\w+(?:\.\w+)+", source)
    imports = re.findall(r"^from (\S+) import (\([^)]*|.*)", source, re.MULTILINE)
    members = [f"{package}.{name}" for package, names in imports for name in re.findall(r"\w+", names)]
    return {*dotted, *(name.rpartition(".")[0] for name in dotted), *members}


def _quoted(text: str) -> list[str]:
    return re.findall(r"`([^`]+)`", text)
