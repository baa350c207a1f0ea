"""Each name that a public module exports is in the reference."""

import re
from collections.abc import Iterator
from importlib import import_module
from pkgutil import resolve_name

import pytest

from tests.architecture.imports import MODULES, ROOT
from tests.architecture.public_names import public_modules, public_names

pytestmark = pytest.mark.slow


def shown() -> Iterator[tuple[int, str]]:
    """Yield what the reference's blocks and limits show. An object counts whichever module exports it."""
    text = "".join(page.read_text() for page in (ROOT / "docs" / "reference").rglob("*.md"))
    for path, name in re.findall(r"`([\w.]+)\.(\w+_MAX)`", (ROOT / "docs" / "reference" / "limits.md").read_text()):
        if path in public_modules():
            yield id(getattr(import_module(path), name)), name
    for path, options in re.findall(r"^::: (\S+)\n((?:    .*\n)*)", text, re.MULTILINE):
        if path not in MODULES:
            yield id(resolve_name(path)), path.rpartition(".")[2]
        elif "{members: false}" not in options:
            module, members = import_module(path), re.search(r"members: \[([^]]*)\]", options)
            for name in re.findall(r"\w+", members[1]) if members else public_names(module):
                yield id(getattr(module, name)), name


def test_the_reference_shows_each_exported_name():
    in_reference, missing = set(shown()), {}
    for module in map(import_module, public_modules()):
        if names := [each for each in public_names(module) if (id(getattr(module, each)), each) not in in_reference]:
            missing[module.__name__] = names
    assert missing == {}, "unlist these names, or document them"
