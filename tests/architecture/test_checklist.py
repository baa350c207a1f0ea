"""Users copy the examples, so these pass the arguments that "Before you go live" asks of every call."""

import ast
import re

import pytest

from tests.architecture.imports import ROOT

# The other rows of the page name no function, because they depend on the deployment or on the client.
ROWS = re.findall(r"^\| (`.*`) \| \[`(\w+)=", (ROOT / "docs/production/checklist.md").read_text(encoding="utf-8"), re.M)
NEEDED = [(name, argument) for names, argument in ROWS for name in re.findall(r"\w+", names)]


@pytest.fixture(scope="module")
def calls() -> list[tuple[str, ast.Call]]:
    return [
        (f"{file.relative_to(ROOT)}:{node.lineno}", node)
        for file in [*(ROOT / "examples").rglob("*.py"), ROOT / "tests/simulation/test_example_applications.py"]
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.Call)
    ]


def passes(call: ast.Call, argument: str) -> bool:
    return any(each.arg == argument and ast.unparse(each.value) not in ("False", "None") for each in call.keywords)


def test_the_rows_of_the_page_are_found():
    assert {argument for _, argument in NEEDED} == {"unique_ids", "strict_order", "ignore_unknown", "strict"}


@pytest.mark.parametrize(("name", "argument"), NEEDED)
def test_the_examples_make_the_safe_choice(calls, name, argument):
    uses = [(place, call) for place, call in calls if re.search(rf"\b{name}(\[.*\])?$", ast.unparse(call.func))]
    assert uses
    assert [place for place, call in uses if not passes(call, argument)] == []
