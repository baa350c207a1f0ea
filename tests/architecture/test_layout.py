"""The folders show the architecture: arrows between their entries never form a circle."""

import ast
from collections import defaultdict
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

from tests.architecture.imports import MODULES, ROOT, outline_of

FOLDERS = sorted({file.parent for file in MODULES.values()})


def imported_by(module: str) -> Iterator[str]:
    for each in outline_of(module).imports:
        full = f"{each.module}.{each.name}"
        yield full if full in MODULES else each.module


def entries_in(folder: Path) -> dict[str, str]:
    """Return the modules in a folder, each with the entry that it belongs to."""
    depth = len(folder.parts)
    return {module: file.parts[depth] for module, file in MODULES.items() if file.parts[:depth] == folder.parts}


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: str(folder.relative_to(ROOT)))
def test_entries_of_a_folder_do_not_import_each_other_in_a_circle(folder: Path):
    arrows = defaultdict[str, set[str]](set)
    entries = entries_in(folder)
    for module, origin in entries.items():
        if origin == "__init__.py":  # the folder's front door imports what it offers
            continue
        for target in imported_by(module):
            entry = entries.get(target)
            if entry not in (None, origin, "__init__.py"):
                arrows[origin].add(entry)
    try:
        TopologicalSorter(arrows).prepare()
    except CycleError as error:
        pytest.fail(f"a circle: {' -> '.join(error.args[1])}")


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: str(folder.relative_to(ROOT)))
def test_a_folder_says_what_it_contains(folder: Path):
    assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text()))
