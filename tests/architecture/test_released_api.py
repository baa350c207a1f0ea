"""Programs keep working: what a released version offered can still be imported and called.

`released_api.txt` lists the public modules with their names, arguments and members. For 0.1.0 and 0.2.4, it also has
the internal names that their manuals and examples used.
"""

import importlib
import inspect
import subprocess
import sys
from enum import EnumType
from itertools import zip_longest
from pkgutil import resolve_name

import pytest

from crdts.support.old_paths import MOVED
from tests.architecture.released import API, lines_in

MADE_BY_CALLIOPE = {"replication.records:Records", "replication.records:Collection"}
"""Their constructors have always needed internal objects. Programs call `Records.open` and `Records.collection`."""


def parameters(listed: str) -> list[str]:
    return [parameter.strip() for parameter in listed.partition("(")[2].removesuffix(")").split(",") if parameter]


def lacking(function: object, listed: str) -> list[str]:
    """Describe each change of the arguments that breaks a call of the listed signature."""
    now = inspect.signature(function).parameters  # type: ignore[arg-type]
    takes_any = any(parameter.kind is parameter.VAR_KEYWORD for parameter in now.values())
    released = [name.lstrip("*").removesuffix("=") for name in parameters(listed) if name != "*"]
    gone = [name for name in released if name not in now and not takes_any]
    positional = [name.removesuffix("=") for name in _before_star(parameters(listed))]
    places = [name for name, parameter in now.items() if parameter.kind is not parameter.KEYWORD_ONLY]
    moved = [name for name, place in zip_longest(positional, places) if name not in (None, place) and not takes_any]
    demanded = [
        name
        for name, parameter in now.items()
        if name not in parameters(listed)
        and parameter.default is parameter.empty
        and parameter.kind not in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL)
    ]
    faults = (
        dict.fromkeys(demanded, "is now required") | dict.fromkeys(moved, "has moved") | dict.fromkeys(gone, "is gone")
    )
    return [f"the argument {name} {fault}" for name, fault in faults.items()]


def _before_star(names: list[str]) -> list[str]:
    star = next((index for index, name in enumerate(names) if name.startswith("*")), len(names))
    return names[:star]


def faults_of(listed: str) -> list[str]:
    """Describe what a line of the list has offered, and this commit offers no longer."""
    path = listed.partition("(")[0]
    try:
        found = resolve_name(path if ":" in path else f"{path}:")  # without a colon, an attribute would do for a module
    except (AttributeError, ImportError):
        return [f"{path} is gone"]
    if path in MADE_BY_CALLIOPE or isinstance(found, EnumType):  # Python defines the arguments of an enum
        return []
    return [f"{path}: {fault}" for fault in lacking(found, listed)] if "(" in listed and callable(found) else []


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_released_modules_still_offer_their_names():
    released = lines_in(API)
    assert released
    faults = [fault for listed in released for fault in faults_of(listed)]
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize(
    ("listed", "fault"),
    [
        ("calliope.diary", "calliope.diary is gone"),
        ("calliope.Journal", "calliope.Journal is gone"),
        ("calliope:Diary(url)", "calliope:Diary is gone"),
        ("calliope:Journal.burn(self)", "calliope:Journal.burn is gone"),
        ("calliope:Backoff(*, patience=)", "calliope:Backoff: the argument patience is gone"),
    ],
)
def test_a_missing_module_name_member_or_argument_is_found(listed, fault):
    assert faults_of(listed) == [fault]


@pytest.mark.parametrize(
    ("function", "faults"),
    [
        (lambda key=0, prefix="", new=0: None, []),
        (lambda key: None, ["prefix is gone"]),
        (lambda key, prefix: None, ["prefix is now required"]),
        (lambda key, prefix="", *, new: None, ["new is now required"]),
        (lambda key, new=0, prefix="": None, ["prefix has moved"]),
        (lambda key, *, prefix="": None, ["prefix has moved"]),
    ],
)
def test_each_breaking_change_of_arguments_is_found(function, faults):
    assert lacking(function, "get(key, prefix=)") == [f"the argument {fault}" for fault in faults]


def test_an_old_path_names_the_new_one_and_is_the_same_module():
    program = (
        "import warnings; warnings.simplefilter('error')\n"
        "try:\n    import calliope.stores.sqlite_writer\n"
        "except DeprecationWarning as warning:\n    print(warning)\n"
        "warnings.simplefilter('ignore')\n"
        "import calliope.stores.sqlite_writer as old, calliope.stores.sqlite.writer as new\n"
        "print(old is new, new.__spec__.name)\n"
    )
    printed = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    assert printed.splitlines() == [
        "calliope.stores.sqlite_writer has moved: import calliope.stores.sqlite.writer",
        "True calliope.stores.sqlite.writer",
    ]


def test_every_module_that_moved_exists():
    assert all(importlib.util.find_spec(new) for new in MOVED.values())


@pytest.mark.filterwarnings("ignore:.*has moved")
def test_the_modules_of_a_removed_folder_keep_their_paths():
    moved = {old: new for old, new in MOVED.items() if old.startswith("calliope.domain.projections.sql.")}
    assert moved
    assert all(importlib.import_module(old) is importlib.import_module(new) for old, new in moved.items())


@pytest.mark.parametrize(("module", "name"), [("crdts.json_document", "_LastView"), ("crdts.rich_text", "Format")])
def test_a_module_that_became_a_folder_keeps_the_types_that_pickles_and_annotations_name(module: str, name: str):
    assert hasattr(importlib.import_module(module), name)
