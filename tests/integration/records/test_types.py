"""mypy and pyright know the class of a record in every result, and refuse a wrong field or type."""

import json
import subprocess
import sys

import pytest

from tests.architecture.imports import ROOT
from tests.architecture.type_checkers import MYPY_SETTINGS, mistakes_in

PROGRAM = """\
from dataclasses import dataclass
from typing import assert_type

from calliope.synchronous import Bridge
from replication.records import Records


@dataclass
class Task:
    title: str


async def use(records: Records, bridge: Bridge, typed_in: str) -> None:
    tasks = await records.collection("tasks", Task)
    one = assert_type(await tasks.insert(Task("a")), str)
    assert_type(await tasks.insert([Task("a")]), list[str])
    assert_type(await tasks.get(one), Task | None)
    assert_type(await tasks.find("title = :t", t=typed_in), dict[str, Task])
    assert_type(bridge.call(tasks.find, "title = :t", t=typed_in), dict[str, Task])
    async for found in tasks.watch():
        assert_type(found, dict[str, Task])
    async with tasks.edit(one) as task:
        task.titel = "b"  # mistake
        task.title = 5  # mistake
    assert_type(await tasks.insert_many((str(n), Task("a")) for n in range(3)), int)
    await tasks.insert_many({"a": Task("a")})
    async with records.transaction() as change:
        assert_type(await change.insert(tasks, Task("a"), id="a"), str)
        assert_type(await change.edit(tasks, one), Task)
        (await change.edit(tasks, one)).titel = "b"  # mistake
        await change.insert(tasks, 5)  # mistake
    with bridge.entered(records.transaction()) as change:
        assert_type(bridge.call(change.edit, tasks, one), Task)
    await tasks.insert(5)  # mistake
    await tasks.replace(one, Task("b"), was="a")  # mistake
    await tasks.find(f"title = '{typed_in}'")  # only pyright
"""


@pytest.mark.soak(seconds=30)
@pytest.mark.parametrize("checker", ["mypy", "basedpyright"])
def test_a_checker_accepts_what_is_right_and_finds_each_mistake(tmp_path, checker):
    pytest.importorskip(checker, reason="it comes with the extra `dev`")
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "mypy.ini").write_text(MYPY_SETTINGS)
    (tmp_path / "pyrightconfig.json").write_text(
        json.dumps({"extraPaths": [str(ROOT)], "typeCheckingMode": "standard"})
    )
    options = {
        "mypy": ["--strict", "--config-file", tmp_path / "mypy.ini", "--cache-dir", tmp_path / "cache", tmp_path],
        "basedpyright": ["--project", tmp_path, "--pythonpath", sys.executable],
    }
    command = [sys.executable, "-m", checker, *options[checker]]

    report = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    marks = ("# mistake",) if checker == "mypy" else ("# mistake", "# only pyright")
    lines = enumerate(PROGRAM.splitlines(), 1)
    assert mistakes_in(report) == {("program.py", number) for number, line in lines if line.endswith(marks)}, report
