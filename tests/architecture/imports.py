"""The modules of the packages, and the import statements in each."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]

PACKAGES = ("calliope", "crdts", "replication")

MODULES = {
    ".".join(file.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): file
    for package in PACKAGES
    for file in sorted((ROOT / package).rglob("*.py"))
}


class Import(NamedTuple):
    """`import module` or `from module import name`, and the function in which it is, if any."""

    module: str
    name: str | None
    function: str | None
    is_lazy: bool


class Outline(NamedTuple):
    """What the tests need to know about a module."""

    docstring: str | None
    imports: list[Import]


@cache
def outline_of(module: str) -> Outline:
    """Parse a module, once for all tests."""
    tree = ast.parse(MODULES[module].read_text())
    return Outline(ast.get_docstring(tree), list(_imports_in(tree, None)))


def _imports_in(node: ast.AST, function: str | None) -> Iterator[Import]:
    if isinstance(node, ast.Import):
        yield from (Import(alias.name, None, function, bool(node.is_lazy)) for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        module = "." * node.level + (node.module or "")
        yield from (Import(module, alias.name, function, bool(node.is_lazy)) for alias in node.names)
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = node.name
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):  # an expression contains no statement
            yield from _imports_in(child, function)
