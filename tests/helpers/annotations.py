"""Runs the source of a program with each way to import the names in its annotations."""

import sys
from collections.abc import Callable
from types import ModuleType

import pytest

PLAIN, LAZY, FOR_CHECKERS = "", "lazy ", "if TYPE_CHECKING: "
IMPORTS = {"plain": PLAIN, "lazy": LAZY, "TYPE_CHECKING": FOR_CHECKERS}
"""What can stand before an import statement."""

_HEAD = "from dataclasses import dataclass, field\nfrom typing import TYPE_CHECKING, Annotated, ClassVar\n"


@pytest.fixture(params=["", "from __future__ import annotations\n"], ids=["deferred", "texts"])
def program(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], ModuleType]:
    """Return a function that runs a source as a module, once with annotations as objects and once as texts."""

    def run(source: str) -> ModuleType:
        module = ModuleType("program")
        monkeypatch.setitem(sys.modules, "program", module)
        exec(request.param + _HEAD + source, vars(module))
        return module

    return run


with_each_import = pytest.mark.parametrize("how", IMPORTS.values(), ids=IMPORTS)
