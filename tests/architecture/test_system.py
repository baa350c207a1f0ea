"""The library reads timers, draws random numbers and uses threads only in ways that a simulation can replace.

`calliope/runtime/system.py` has the rule. The wall clock needs none, because time-machine reaches it everywhere.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from replication.testing.application.replacements import CHANCE, THREADS, TIMERS

ROOT = Path(__file__).parents[2]

REPLACED = {*TIMERS, *CHANCE, *THREADS}

NOT_REPLACED = {
    *(f"time.{name}_ns" for name in ("monotonic", "perf_counter", "process_time", "thread_time")),
    *("time.process_time", "time.thread_time", "os.getrandom"),
    *("threading.Thread", "threading.Timer", "concurrent.futures.ThreadPoolExecutor"),
}

SUSPECT = re.compile("|".join(rf"{name.rpartition('.')[2]}\b" for name in [*REPLACED, *NOT_REPLACED, "Random"]))

NOT_IN_STORIES = (
    "calliope/runtime/hurry/",  # a story turns it off
    "calliope/stores/lanes/",  # the journals of a story are in memory
    "calliope/stores/nats/",
    "calliope/stores/postgres/",
    "calliope/stores/sqlite/",
    "calliope/domain/views/engines/postgres_engines.py",  # a story has no sockets
    "calliope/synchronous/",  # it has an event loop of its own
    "replication/engine/write_queue.py",  # only a hub has one
)


def evaluated_at_import(node: ast.AST) -> Iterator[ast.AST]:
    """Yield all nodes outside the bodies of functions."""
    yield node
    is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
    for child in [node.args] if is_function else ast.iter_child_nodes(node):
        yield from evaluated_at_import(child)


def bypasses(source: str) -> list[str]:
    """Return what a module keeps although it is replaced, and what it uses although it is not."""
    if not SUSPECT.search(source):  # parsing all modules would take seconds
        return []
    tree, imported = ast.parse(source), {}
    nodes = list(ast.walk(tree))
    for node in nodes:
        if isinstance(node, ast.ImportFrom):
            imported |= {each.asname or each.name: f"{node.module}.{each.name}" for each in node.names}
        elif isinstance(node, ast.Import):
            imported |= {each.asname: each.name for each in node.names if each.asname}

    def full_name(node: ast.AST) -> str:
        if isinstance(node, ast.Attribute):
            return f"{full_name(node.value)}.{node.attr}"
        return imported.get(node.id, node.id) if isinstance(node, ast.Name) else ""

    found = REPLACED & {*imported.values(), *map(full_name, evaluated_at_import(tree))}
    found |= NOT_REPLACED & set(map(full_name, nodes))
    calls = [node for node in nodes if isinstance(node, ast.Call)]
    found |= {"random.Random()" for call in calls if full_name(call.func) == "random.Random" and not call.args}
    return sorted(found)


@pytest.mark.slow
def test_no_module_bypasses_the_simulation():
    files = [file for package in ("calliope", "replication") for file in (ROOT / package).rglob("*.py")]
    names = [name for file in files if not (name := file.relative_to(ROOT).as_posix()).startswith(NOT_IN_STORIES)]
    found = {name: each for name in names if (each := bypasses((ROOT / name).read_text(encoding="utf-8")))}
    assert found == {}, "call it through its module, or import it from calliope.runtime.system"


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("from time import monotonic as now", ["time.monotonic"]),
        ("import os\ndef new(random=os.urandom): ...", ["os.urandom"]),
        ("from anyio import to_thread\nclass A:\n    run = to_thread.run_sync", ["anyio.to_thread.run_sync"]),
        ("import threading\ndef start(): threading.Thread()", ["threading.Thread"]),
        ("from random import Random\ndef draw(): Random()", ["random.Random()"]),
        ("import time\nfrom calliope.runtime.system import urandom\ndef now(random=urandom): time.monotonic()", []),
    ],
)
def test_a_bypass_is_recognised(source, found):
    assert bypasses(source) == found
