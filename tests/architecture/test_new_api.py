"""A released name stays for ever. So a name or member that no release has must be in the reference, or be private."""

import inspect
import re
from collections.abc import Iterable, Iterator
from importlib import import_module
from pkgutil import resolve_name

import pytest

from tests.architecture.imports import MODULES, ROOT
from tests.architecture.list_api import offered, public_names
from tests.architecture.released import API, lines_in

pytestmark = pytest.mark.slow

HIDDEN = re.compile("|".join(re.findall(r'- "!(.*)"', (ROOT / "mkdocs.yml").read_text())))
"""The filters of the site. They apply to blocks that do not list their members."""


def paths_in(lines: Iterable[str]) -> set[str]:
    """Return `module:name` and `module:name.member` for the lines of `list_api.py`."""
    return {line.partition("(")[0] for line in lines if ":" in line}


def definition(owner: object, name: str) -> tuple[int, str]:
    """Identify a name, whichever module exports it or class inherits it."""
    if inspect.isclass(owner):
        return id(next((base for base in owner.__mro__ if name in vars(base)), owner)), name
    return id(getattr(owner, name)), name


def shown_members(cls: type, options: str) -> Iterator[str]:
    """Yield the members that the site shows of a class if no block lists them."""
    for name in dir(cls) if "inherited_members: true" in options else vars(cls):
        if HIDDEN.search(name):
            continue
        member = getattr(cls, name)
        if inspect.isroutine(member) or isinstance(member, property):
            is_described = member.__doc__
        else:  # a field: in the docstring of its class, or with one of its own
            is_described = re.search(rf"\b{name}\b", cls.__doc__ or "") or re.search(
                rf'^    {name}\b.*\n    """', inspect.getsource(inspect.getmodule(cls)), re.MULTILINE
            )
        if is_described or "show_if_no_docstring: true" in options:
            yield name


def shown() -> Iterator[tuple[int, str]]:
    """Yield the definitions that the blocks of the reference show."""
    text = "".join(page.read_text() for page in (ROOT / "docs" / "reference").rglob("*.md"))
    for path, options in re.findall(r"^::: (\S+)\n((?:    .*\n)*)", text, re.MULTILINE):
        members = re.search(r"members: \[([^]]*)\]", options)
        names = re.findall(r"\w+", members[1]) if members else []
        if path not in MODULES:
            cls = resolve_name(path)
            yield id(cls), cls.__name__
            yield from (definition(cls, name) for name in (names if members else shown_members(cls, options)))
        elif "{members: false}" not in options:
            module = import_module(path)
            for name in names if members else public_names(module):
                yield definition(module, name)
                if inspect.isclass(cls := getattr(module, name)):
                    yield from (definition(cls, member) for member in shown_members(cls, options))


def new_and_not_shown() -> list[str]:
    in_reference, found = set(shown()), []
    for path in sorted(paths_in(offered()) - paths_in(lines_in(API))):
        name = re.split("[:.]", path)[-1]
        owner = resolve_name(path.removesuffix(name).removesuffix("."))
        if definition(owner, name) not in in_reference:
            found.append(path)
    return found


def test_the_reference_shows_each_new_public_name() -> None:
    assert new_and_not_shown() == [], "begin each name with an underscore, or show it in docs/reference/"


@pytest.mark.parametrize(
    ("owner", "name", "docstring", "refused"),
    [
        ("replication.keys.machinery:KeyMachinery", "extra", "Inherited.", ["replication:Replicator.extra"]),
        ("calliope:Journal", "extra", "Not listed.", ["calliope:Journal.extra"]),
        ("calliope.stores.tail:Tail", "extra", "On no page.", ["calliope.stores.tail:Tail.extra"]),
        ("replication:Mirror", "plan", "Filtered out.", ["replication:Mirror.plan"]),
        ("replication:Mirror", "extra", None, ["replication:Mirror.extra"]),
        ("replication:Mirror", "extra", "Shown with its class.", []),
        ("replication:Node", "_extra", None, []),
    ],
    ids=["inherited", "not listed", "on no page", "filtered out", "no docstring", "shown", "private"],
)
def test_a_new_member_is_refused_unless_it_is_shown(monkeypatch, owner, name, docstring, refused) -> None:
    monkeypatch.setattr(resolve_name(owner), name, property(doc=docstring), raising=False)
    assert [path for path in new_and_not_shown() if path.endswith(name)] == refused
