"""No code evaluates annotations by accident. One name that only type checkers import would raise `NameError` there."""

import ast
from collections.abc import Iterator

import pytest

from tests.architecture.imports import MODULES

NEEDED_KEYWORDS = {"signature": "annotation_format", "get_annotations": "format"}

OF_OWN_CLASSES = {"calliope.stores.adapting"}
"""The modules that read `__annotations__`, but never those of a program."""


def evaluations_in(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(attr="__annotations__") | ast.Call(args=[_, ast.Constant("__annotations__"), *_]):
                yield "__annotations__"
            case ast.Call(func=ast.Name(name) | ast.Attribute(ast.Name("inspect" | "annotationlib"), name)):
                if name in NEEDED_KEYWORDS and NEEDED_KEYWORDS[name] not in [each.arg for each in node.keywords]:
                    yield name


@pytest.mark.parametrize(
    "source",
    [
        "inspect.signature(f)",
        "signature(f)",
        "get_annotations(c)",
        "c.__annotations__",
        "hasattr(c, '__annotations__')",
    ],
)
def test_an_evaluation_is_found(source: str) -> None:
    assert list(evaluations_in(source))


@pytest.mark.slow
def test_no_module_evaluates_annotations_by_accident() -> None:
    found = {(module, name) for module, path in MODULES.items() for name in evaluations_in(path.read_text())}
    assert found == {(module, "__annotations__") for module in OF_OWN_CLASSES}
