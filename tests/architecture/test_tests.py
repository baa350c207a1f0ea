"""The tests have one set of helpers, and `tests/README.md` has a row for each of their folders."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.architecture.imports import ROOT

TESTS = ROOT / "tests"

HOMES = {
    "anyio_backend": "helpers/event_loops.py",
    "until": "helpers/waiting.py",
    "block_until": "helpers/waiting.py",
    "eventually": "helpers/waiting.py",
}


@pytest.fixture(scope="module")
def sources() -> dict[str, str]:
    return {file.relative_to(TESTS).as_posix(): file.read_text(encoding="utf-8") for file in TESTS.rglob("*.py")}


def imports_of_tests(source: str) -> Iterator[str]:
    """Yield the dotted names that a module imports from `tests`. Parsing only these statements saves seconds."""
    for statement in re.findall(r"^ *((?:from tests\b\S* import (?:\([^)]*\)|.*))|import tests\..*)", source, re.M):
        [node] = ast.parse(statement).body
        prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
        yield from (prefix + alias.name for alias in node.names)


def test_nothing_is_imported_from_a_test_module(sources):
    found = {file for file, source in sources.items() for name in imports_of_tests(source) if ".test_" in name}
    found.discard("data/stored/write_release.py")  # it holds a program that runs in the tree of an earlier release
    assert not found, "move what is shared into a module beside the tests, whose name does not begin with test_"


@pytest.mark.parametrize("name", HOMES)
def test_a_shared_helper_is_defined_once(sources, name):
    definition = re.compile(rf"^(async )?def {name}\(", re.M)
    assert [file for file, source in sources.items() if definition.search(source)] == [HOMES[name]]


def test_the_map_has_a_row_for_each_folder(sources):
    rows = re.findall(r"^\| `(\w+)/` \|", (TESTS / "README.md").read_text(encoding="utf-8"), re.M)
    assert sorted(rows) == sorted({file.split("/")[0] for file in sources if "/" in file})


def test_the_map_names_the_tests_of_each_source_folder():
    section = (TESTS / "README.md").read_text(encoding="utf-8").partition("## The tests of a source folder")[2]
    rows = re.findall(r"^\| (`.*?) \| (.*) \|$", section.partition("\n## ")[0], re.M)
    mapped = {ROOT / path for source, _ in rows for path in re.findall("`(.*?)`", source)}
    named = {TESTS / path for _, tests in rows for path in re.findall("`(.*?)`", tests)}
    folders = {file.parent for name in ("calliope", "replication") for file in ROOT.glob(f"{name}/*/__init__.py")}
    assert folders - mapped == set()
    assert [path for path in mapped | named if not path.exists()] == []
