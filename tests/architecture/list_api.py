"""Lists the public names of this commit: those of each module in `docs/reference/compatibility.md`.

A line is `module`, `module:name` or `module:name.member`. What can be called ends with its arguments.
"""

import importlib
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

PACKAGES = ("calliope", "crdts", "replication")

WITH_EXTRAS = {"calliope.domain": ["SqlTransaction", "SqlView"], "replication": ["NodeDocuments"]}

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "compatibility.md"


def public_modules() -> list[str]:
    """Return the modules in the table of the page on compatibility."""
    rows = [line for line in PAGE.read_text().splitlines() if line.startswith("|")]
    return sorted(re.findall(r"`([\w.]+)`", "".join(rows)))


def arguments(function: Any) -> str:
    """Return the arguments of a function, as in `(after, *, limit=)`; empty if they are not known."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return ""
    words, has_star = [], False
    for each in parameters:
        if each.kind is each.KEYWORD_ONLY and not has_star:
            words.append("*")
            has_star = True
        has_star |= each.kind is each.VAR_POSITIONAL
        stars = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**"}.get(each.kind, "")
        words.append(f"{stars}{each.name}{'' if each.default is each.empty else '='}")
    return f"({', '.join(words)})"


def described(path: str, value: Any) -> Iterator[str]:
    """Yield a public name with its arguments, and its members if it is a class."""
    yield f"{path}{arguments(value) if callable(value) else ''}"
    if inspect.isclass(value) and not issubclass(value, BaseException):
        for member in sorted(each for each in dir(value) if not each.startswith("_")):
            if any(member in vars(base) for base in value.__mro__ if base.__module__.split(".")[0] in PACKAGES):
                found = getattr(value, member)
                yield f"{path}.{member}{arguments(found) if callable(found) else ''}"


def listed(module: ModuleType) -> Iterator[str]:
    """Yield a module and its names."""
    yield module.__name__
    for name in sorted(public_names(module)):
        yield from described(f"{module.__name__}:{name}", getattr(module, name))


def public_names(module: ModuleType) -> list[str]:
    """Return the names in `__all__`, and those that need an extra."""
    return module.__all__ + WITH_EXTRAS.get(module.__name__, [])


def offered() -> set[str]:
    """Return the lines of all public modules."""
    return {line for name in public_modules() for line in listed(importlib.import_module(name))}
