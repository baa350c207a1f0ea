"""Lets a package import each of its names when it is first used, so that a program loads only what it needs.

The package repeats its imports under `TYPE_CHECKING`, for editors and type checkers; a test compares the two lists.
This module is in `crdts` because each of the three packages may import that one.

Each package that a first use can reach must offer its names this way too. Python locks a module before it imports the
module's package. If that package imported its own modules, two threads would wait for each other, and Python would
give one of them half a module. A lock of our own would not help, since plain imports do not take it.
"""

import sys
from importlib import import_module
from importlib.util import find_spec
from types import FunctionType
from typing import Any

_PACKAGES = ("calliope.", "crdts.", "replication.")


def offer(package: str, modules: dict[str, str]) -> None:
    """Give a package its `__getattr__` and `__dir__`.

    Args:
        package: its name.
        modules: the names in each module, separated by spaces. `New=Old` offers `Old` under the name `New`.
    """
    own = vars(sys.modules[package])
    places = {
        word.partition("=")[0]: (module, word.rpartition("=")[2])
        for module, words in modules.items()
        for word in words.split()
    }

    def look_up(name: str) -> Any:
        if name in places:
            module, original = places[name]
            value = getattr(import_module(module, package), original)
            return value if _stands_in(value) else own.setdefault(name, value)
        if (
            name.isidentifier()
            and not name.startswith("_")
            and (spec := find_spec(f".{name}", package))
            and spec.origin
        ):
            return import_module(spec.name)  # programs use `calliope.flow` after a mere `import calliope`
        raise AttributeError(f"module {package!r} has no attribute {name!r}", name=name, obj=sys.modules[package])

    own.update(__getattr__=look_up, __dir__=lambda: sorted({*own, *own.get("__all__", ())}))


def _stands_in(value: object) -> bool:
    """Return whether a test has put a value in place of ours. Such a value must not outlive its patch."""
    is_foreign = isinstance(value, type | FunctionType) and not value.__module__.startswith(_PACKAGES)
    return is_foreign or hasattr(value, "mock_calls")
