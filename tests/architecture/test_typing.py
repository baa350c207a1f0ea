"""mypy and pyright accept the examples of all documents and users' programs, and find each mistake on its line."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.imports import ROOT
from tests.architecture.pages import BLOCKS
from tests.architecture.type_checkers import MYPY_SETTINGS, mistakes_in

USER_CODE = Path(__file__).parent / "typed_user_code.py"
VIEWS = Path(__file__).parent / "typed_views.py"
PIPELINES = ROOT / "tests" / "unit" / "flow" / "typed_pipelines.py"


WITHOUT_A_TYPE = """
from calliope import Journal

async def read(journal: Journal) -> None:
    async for record in journal.records():
        print(record.data.amount)  # of any class, so of any type
"""

MISTAKES = """\
from calliope import EventStream, Journal, RecordedEvent, Snapshot
from calliope.flow import Flow, Sink, Source
from typed_user_code import ItemAdded, Order, Paid, evolve


async def mistakes(journal: Journal, events: EventStream[ItemAdded | Paid], numbers: Source[int]) -> None:
    await events.persist("text")  # mistake
    await events.persist([Paid(), 5])  # mistake
    await events.persist(Paid(), expected_version="3")  # mistake
    state: int = await events.query().run_fold(Order(), evolve)  # mistake
    await events.query().run_fold(0, evolve)  # mistake
    snapshot: Snapshot[Paid] | None = await journal.snapshots.load_snapshot("a", Order)  # mistake
    records: Source[RecordedEvent[str]] = events.records()  # mistake
    numbers.map(str.upper)  # mistake
    numbers.via(Flow[str, str]())  # mistake
    numbers.to(Sink[str, None](Sink.drain().consume))  # mistake
    numbers.buffer(3, "block")  # mistake
    numbers.map_async(str, parallelism=2)  # mistake
"""


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """Return a folder with users' programs, the examples of all documents, and `mistakes.py`."""
    for program in (USER_CODE, VIEWS, PIPELINES):
        (tmp_path / program.name).write_text(program.read_text())
    for number, block in enumerate(BLOCKS):
        if "import django" not in block:  # Django has no types
            (tmp_path / f"example_{number}.py").write_text(block)
    (tmp_path / "mistakes.py").write_text(MISTAKES)
    return tmp_path


EXPECTED = {("mistakes.py", number) for number, line in enumerate(MISTAKES.splitlines(), 1) if "# mistake" in line}


@pytest.mark.soak(seconds=30)
def test_mypy_accepts_what_is_right_and_finds_each_mistake(programs: Path):
    (programs / "mypy.ini").write_text(MYPY_SETTINGS)
    options = ["--strict", "--config-file", str(programs / "mypy.ini"), "--cache-dir", os.devnull]
    command = [sys.executable, "-m", "mypy", *options, str(programs)]  # one run: mypy mostly reads the library

    report = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    assert mistakes_in(report) == EXPECTED, report


@pytest.mark.soak(seconds=50)
def test_pyright_accepts_what_is_right_and_finds_each_mistake(programs: Path):
    pytest.importorskip("basedpyright", reason="pyright comes with the extra `dev`")
    (programs / "without_a_type.py").write_text(WITHOUT_A_TYPE)
    settings = {"extraPaths": [str(ROOT)], "typeCheckingMode": "standard"}
    (programs / "pyrightconfig.json").write_text(json.dumps(settings))
    command = [sys.executable, "-m", "basedpyright", "--project", str(programs), "--pythonpath", sys.executable]

    report = subprocess.run(command, capture_output=True, text=True, check=False).stdout

    assert mistakes_in(report) == EXPECTED, report
