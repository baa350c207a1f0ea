"""Code that looks into the interpreter, or patches classes, breaks with new versions. These lists may only shrink."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.architecture.imports import MODULES

NAMES = {
    "reference counts": r"getrefcount|get_referrers|get_referents",
    "frames": r"_getframe|_current_frames|currentframe|inspect\.stack|f_(back|code|globals|locals)|(ag|cr|gi|tb)_frame",
    "bytecode": r"dis|opcode|__code__|co_[a-z]+|__globals__|__closure__|cell_contents",
    "ctypes": r"ctypes",
    "patches": r"setattr|yaml_representers",
}
ANY_NAME = re.compile("|".join(NAMES.values()))

USES = {
    "reference counts": {"calliope.domain.unshared", "crdts.elements.copies", "crdts.elements.thawed"},
    "frames": {
        "calliope.domain.workflows.safeguards.clean_up",  # only its frame shows where a coroutine waits
        "calliope.stores.postgres.client.outages",
        "calliope.web.hypercorn",
        "crdts.elements.numbering",
    },
    "bytecode": {
        "calliope.runtime.functions.bytecode",  # the one module that reads the functions of a program for all checks
        "calliope.web.hypercorn",
        "calliope.domain.workflows.safeguards.clean_up",  # the table of exception handlers shows `finally` blocks
        "crdts.elements.numbering",
        "crdts.support.shortening",
    },
    "ctypes": {"calliope.runtime.libc"},
    "patches": {
        "calliope.domain.views.engines.failover",  # the dialect of a view's engine: no event surrounds a ping or commit
        "calliope.domain.views.engines.postgres_engines",  # the dialect of our own engine
        "calliope.events.position",  # YAML
        "calliope.web.documents.editing.copies",  # pycrdt
        "calliope.web.documents.editing.removals",
    },
}

HARMLESS_SETTERS = {
    "calliope.domain.views.batch.values",
    "calliope.domain.views.orm.in_place",
    "calliope.event",
    "calliope.events.tag_recipe",
    "calliope.personal.marks",
    "calliope.stores.adapting",
    "calliope.stores.postgres.client.loans",
    "calliope.stores.sqlite.files.emptying",
}
"""These only name `setattr`, or set attributes on plain objects or on a class that the user has decorated."""


def names_in(node: ast.AST) -> list[str]:
    match node:
        case ast.Attribute(value=ast.Name(id=owner), attr=name):
            return [name, f"{owner}.{name}"]
        case ast.Attribute(attr=name) | ast.Call(func=ast.Name(id=name), args=[_, _, _]) if name != "getattr":
            return [name]
        case ast.alias(name=name) | ast.ImportFrom(module=str(name)) | ast.Constant(value=str(name)):
            return [name.partition(".")[0]]
    return []


def foreign_names_in(node: ast.AST) -> list[str]:
    is_own = isinstance(node, ast.ImportFrom) and str(node.module).startswith(("calliope", "crdts", "replication"))
    aliases = node.names if isinstance(node, ast.Import | ast.ImportFrom) and not is_own else []
    return [each.asname or each.name.partition(".")[0] for each in aliases]


def kinds_in(source: str) -> Iterator[str]:
    nodes = list(ast.walk(ast.parse(source)))
    for name in filter(ANY_NAME.fullmatch, {name for node in nodes for name in names_in(node)}):
        yield from (kind for kind, pattern in NAMES.items() if re.fullmatch(pattern, name))
    assigned = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)]
    owners = {ast.unparse(node).partition(".")[0] for node in assigned}
    if any(name in owners for node in nodes for name in foreign_names_in(node)):
        yield "patches"


@pytest.mark.parametrize(
    ("source", "kind"),
    [
        ("from sys import getrefcount", "reference counts"),
        ("inspect.stack()", "frames"),
        ("getattr(function, '__code__', None)", "bytecode"),
        ("function.__globals__[name]", "bytecode"),
        ("import ctypes.util", "ctypes"),
        ("from pycrdt import Map\nMap.get = get", "patches"),
        ("setattr(each, name, wrapper)", "patches"),
    ],
)
def test_a_use_is_found(source: str, kind: str) -> None:
    assert list(kinds_in(source)) == [kind]


@pytest.mark.slow
def test_no_further_module_uses_internals() -> None:
    allowed = USES | {"patches": USES["patches"] | HARMLESS_SETTERS}
    found = {(module, kind) for module, path in MODULES.items() for kind in kinds_in(path.read_text())}
    assert not {(module, kind) for module, kind in found if module not in allowed[kind]}
