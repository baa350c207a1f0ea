"""The packages export exactly the names they declare, and their files follow the architecture's layout."""

import importlib
import re
import sys
from types import ModuleType

import pytest

from tests.architecture.imports import MODULES, PACKAGES, ROOT, Import, outline_of
from tests.architecture.public_names import public_modules, public_names

THIRD_PARTY = {
    "aiohttp", "anyio", "apsw", "click", "cronsim", "cryptography", "hypothesis", "ifaddr", "msgpack", "msgspec",
    "nats", "opentelemetry", "psycopg", "pytest", "rich", "sqlalchemy", "trio", "typing_extensions", "zeroconf",
    "yarl", "aiosqlite", "pycrdt", "asyncpg", "dateutil", "django", "gevent", "greenlet", "openpyxl", "psycopg2",
    "time_machine",
}  # fmt: skip
VAGUE = {"base", "common", "helper", "helpers", "impl", "misc", "shared", "types", "util", "utils"}


def _imports() -> list[tuple[str, Import]]:
    return [(module, each) for module in MODULES for each in outline_of(module).imports]


@pytest.mark.parametrize(
    "package",
    [
        "calliope",
        "calliope.domain",
        "calliope.domain.testing",
        "calliope.flow",
        "calliope.personal",
        "calliope.testing",
        "calliope.web",
        "crdts",
        "crdts.testing",
        "replication.records",
        "replication.spaces",
        "replication.testing",
        "replication",
    ],
)
def test_dunder_all_lists_exactly_the_public_names(package):
    module = importlib.import_module(package)
    names = [name for name in vars(module) if not name.startswith("_")]
    offered = [name for name in names if not isinstance(getattr(module, name), ModuleType)]
    assert sorted(offered) == sorted(public_names(module))


def test_every_public_module_has_dunder_all():
    assert [name for name in public_modules() if not hasattr(importlib.import_module(name), "__all__")] == []


def test_no_lazy_name_of_a_package_is_also_one_of_its_modules():
    """Importing that module would replace the name."""
    names = [(module, each) for module, each in _imports() if each.is_lazy and each.module != module]
    assert [(module, each.name) for module, each in names if f"{module}.{each.name}" in MODULES] == []


def test_the_names_a_user_needs_are_importable_from_the_top_level():
    names = set(importlib.import_module("calliope").__all__)
    assert {"Journal", "Source", "Flow", "Sink", "event", "upcast", "ExpectedVersionError"} <= names


@pytest.mark.parametrize("package", PACKAGES)
def test_every_package_says_that_it_is_typed(package):
    assert (ROOT / package / "py.typed").is_file()


def test_the_manual_the_examples_and_the_notebooks_import_only_public_names():
    public = {name: public_names(importlib.import_module(name)) for name in public_modules()}
    patterns = ("README.md", "docs/**/*.md", "examples/**/*.py", "notebooks/*.ipynb")
    statement = re.compile(rf"from ((?:{'|'.join(PACKAGES)})[\w.]*) import (\([^)]*\)|[\w, ]+)")
    imported = [
        (file.name, module, name)
        for pattern in patterns
        for file in ROOT.glob(pattern)
        for module, names in statement.findall(file.read_text().replace("\\n", "\n"))
        for name in re.findall(r"(\w+)(?: as \w+)?", names)
    ]
    assert len(imported) > 100
    assert [(file, module, name) for file, module, name in imported if name not in public.get(module, ())] == []


def test_a_module_has_a_docstring_and_a_descriptive_name():
    assert [module for module in MODULES if VAGUE & set(module.split("."))] == []
    assert [module for module in MODULES if not outline_of(module).docstring] == []


def test_nothing_is_imported_inside_a_function():
    assert [(module, each) for module, each in _imports() if each.function] == []


def test_imports_are_absolute_and_of_declared_packages():
    known = set(sys.stdlib_module_names) | set(PACKAGES) | THIRD_PARTY
    assert [(module, each) for module, each in _imports() if each.module.split(".")[0] not in known] == []
    hiding = [module for module, file in MODULES.items() if "TYPE_CHECKING:" in file.read_text()]
    assert hiding == ["calliope.opening_mistakes"]  # it hides methods, not imports


def test_pytest_and_hypothesis_are_needed_by_the_test_kits_only():
    kits = {module for module, each in _imports() if each.module.split(".")[0] in ("pytest", "hypothesis")}
    assert [module for module in kits if "testing" not in MODULES[module].relative_to(ROOT).parts] == []
