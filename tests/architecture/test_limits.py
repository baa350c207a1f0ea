"""`limits.md` has the values of the code, and each limit with which the code refuses something.

A limit is a constant with MAX in its name. It *refuses* if it is in `calliope.limits`, in a `raise`, in the condition
of one, or in the arguments of a check. The sizes of batches and caches refuse nothing, so they need no row.
"""

import ast
import re
from collections.abc import Iterator
from importlib import import_module

import pytest

import calliope.limits
from tests.architecture.imports import MODULES, ROOT

PAGE = (ROOT / "docs" / "reference" / "limits.md").read_text()
ROWS = re.findall(r"\| ([^|]+) \| `(\S+)\.(\w+)` \|$", PAGE, re.MULTILINE)
UNITS = {"": 1, "bytes": 1, "characters": 1, "s": 1, "days": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30}
LIMIT = re.compile(r"[A-Z_]*_MAX")
CHECK = re.compile("check|Range|Meta")

NOT_LIMITS = {
    "calliope.events.shapes.PATHS_MAX",  # chooses a coarser way
    "calliope.events.tag_recipe.PARTS_MAX",  # only a note is not saved
    "calliope.web.documents.checking._TYPE_MAX",  # the last type that Yjs defines
    "crdts.causality.allowance._COPIES_MAX",  # a factor of another limit
    "replication.core.message_fields._CHECKSUM_MAX",  # the width of a field
    "replication.keys.writes.requests.REGISTERS_MAX",  # a factor of another limit
}
"""Constants that stand in a refusal, but limit nothing that a user or a peer gives."""


def deciding_parts(node: ast.AST) -> list[ast.AST]:
    match node:
        case ast.Raise():
            return [node]
        case ast.If() if any(isinstance(each, ast.Raise) for each in (*node.body, *node.orelse)):
            return [node.test]
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)) if CHECK.search(name):
            return [node]
    return []


def refusing_in(module: str, source: str) -> Iterator[str]:
    """Yield the full names of the limits with which a module refuses something."""
    if "_MAX" not in source:
        return
    tree = ast.parse(source)
    imported = {
        alias.asname or alias.name: f"{node.module}.{alias.name}"
        for node in tree.body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    for part in (part for node in ast.walk(tree) for part in deciding_parts(node)):
        for each in ast.walk(part):
            match each:
                case ast.Name(id=name) if LIMIT.fullmatch(name):
                    yield imported.get(name, f"{module}.{name}")
                case ast.Attribute(value=ast.Name(id=owner), attr=name) if LIMIT.fullmatch(name):
                    yield f"{imported.get(owner, owner)}.{name}"


def test_the_limits_are_those_of_the_code() -> None:
    assert len(ROWS) > 80
    for shown, module, constant in ROWS:
        number, _, unit = shown.partition(" ")
        power = re.fullmatch(r"2\^(\d+) - 1", shown)
        value = 2 ** int(power[1]) - 1 if power else int(number.replace(",", "")) * UNITS[unit]
        assert getattr(import_module(module), constant) == value, constant


@pytest.mark.slow
def test_each_limit_that_refuses_has_a_row() -> None:
    refusing = {f"calliope.limits.{name}" for name in vars(calliope.limits) if LIMIT.fullmatch(name)}
    for module, file in MODULES.items():
        if "testing" not in module.split("."):
            refusing.update(refusing_in(module, file.read_text()))

    assert refusing - {f"{module}.{constant}" for _, module, constant in ROWS} - NOT_LIMITS == set()


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("if size > NEW_MAX: raise ValueError", ["shop.NEW_MAX"]),
        ("raise ValueError(f'at most {NEW_MAX}')", ["shop.NEW_MAX"]),
        ("from till import NEW_MAX\nchecked_number(size, maximum=NEW_MAX)", ["till.NEW_MAX"]),
        ("batch = rows[:BATCH_MAX]", []),
    ],
)
def test_a_new_limit_is_found(source: str, found: list[str]) -> None:
    assert list(refusing_in("shop", source)) == found
