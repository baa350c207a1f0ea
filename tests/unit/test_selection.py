"""CI's selection leaves out combinations, but no test, value or row."""

import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

TESTS = """
from pytest import mark, param

stores = mark.parametrize("store", ["memory", "sqlite", "nats"])
modes = mark.parametrize("mode", ["strict", "lax"])
drivers = mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])

def test_plain(): ...

@stores
@modes
def test_product(store, mode): ...

@mark.parametrize("store", ["sqlite", "nats", param("memory", marks=mark.quick)])
@modes
def test_quick(store, mode): ...

@mark.parametrize(("a", "b"), [(0, 0), (1, 1), (0, 1)])
def test_table(a, b): ...

@drivers
def test_first(driver): ...

@drivers
def test_second(driver): ...

@mark.release_check
def test_long(): ...

@mark.release_check(sample=2)
@mark.parametrize("seed", range(10))
def test_seeds(seed): ...
"""


def collected(folder: Path, variants: str) -> dict[str, list[str]]:
    (folder / "test_all.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.helpers.selection", "--co", "-q", f"--variants={variants}"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    found = defaultdict(list)
    for line in subprocess.check_output(command, cwd=folder, env=environment, text=True).splitlines():
        if line.startswith("test_all.py::"):
            name, _, variant = line.removeprefix("test_all.py::test_").partition("[")
            found[name].append(variant.removesuffix("]"))
    return found


def test_the_selection_has_each_value_and_row(tmp_path):
    found = collected(tmp_path, "selected")

    assert sorted(found.pop("first") + found.pop("second")) == ["asyncpg", "psycopg", "psycopg2"]
    assert sorted(each.partition("-")[2] for each in found.pop("quick")) == ["memory", "memory", "nats", "sqlite"]
    assert found == {
        "plain": [""],
        "product": ["strict-memory", "strict-nats", "lax-sqlite"],
        "table": ["0-0", "1-1", "0-1"],
        "seeds": ["0", "5"],
    }


def test_all_variants_run_without_a_selection(tmp_path):
    assert [len(each) for each in collected(tmp_path, "all").values()] == [1, 6, 6, 3, 3, 3, 1, 10]
