"""mypy and pyright accept a user's workflows, and find each mistake on its line."""

import json
import subprocess
import sys

import pytest

from tests.architecture.imports import ROOT
from tests.architecture.type_checkers import MYPY_SETTINGS, mistakes_in

PROGRAM = """\
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import assert_type
from uuid import uuid4

from calliope import Journal
from calliope.domain import Limit, WorkflowRun, Workflows, WorkflowStatus, current_attempt, in_thread, is_replaying


@dataclass
class Packed:
    by: str


@dataclass
class Lost:
    pass


async def charge(item: str, count: int) -> float:
    return 1.5


def render(item: str) -> bytes:
    return b""


async def invoice(run: WorkflowRun, amount: float) -> str:
    return ""


async def order(run: WorkflowRun, item: str) -> float:
    amount = assert_type(await run.step(charge, item, 1, attempts=3), float)
    assert_type(await run.step(in_thread(render), item), bytes)
    assert_type(await run.receive(Packed | Lost, timeout=timedelta(days=2)), Packed | Lost)
    assert_type(await run.gather(run.step(charge, item, 2), run.child(invoice, amount)), tuple[float, str])
    assert_type(await run.gather(*[run.child(invoice, amount) for _ in item]), tuple[str, ...])
    assert_type(await run.race(run.receive(Packed), run.sleep(timedelta(1))), Packed | None)
    assert_type(await run.step(partial(charge, count=1), item), float)
    assert_type(await run.child(invoice, amount, id=uuid4(), person=17), str)
    assert_type(await run.child(partial(invoice, amount=amount)), str)
    assert_type(await run.gather(*[run.child(invoice, amount) for _ in item], limit=2), tuple[str, ...])
    assert_type((run.patched("check", retired=True), is_replaying(), current_attempt()), tuple[bool, bool, int])
    run.report(Packed("ada"))
    run.patched(1)  # mistake
    await run.child(invoice, amount, id=1)  # mistake
    await run.step(charge, item)  # mistake
    await run.step(charge, 1, item)  # mistake
    await run.step(render, item)  # mistake
    await run.child(invoice, item)  # mistake
    await run.sleep(5)  # mistake
    return amount


async def main(journal: Journal) -> None:
    shop = Workflows(journal, "shop", {"order": order, "invoice": invoice}, limits={"order": 5, "invoice": Limit(2)})
    await shop.start(uuid4(), order, "lamp", person=17)
    await shop.start("2", "order", "lamp")
    assert_type(await shop.execute("1", order, "lamp"), float)
    assert_type(await shop.result("1", order), float)
    assert_type(await shop.all(state="parked").run_collect(), list[WorkflowStatus])
    assert_type(await shop.progress("1", Packed | Lost), Packed | Lost | None)
    assert_type(await shop.reports("1", Packed).run_collect(), list[Packed])
    assert_type(await shop.execute("1", partial(order, item="lamp")), float)
    assert_type((await shop.all(parent="1").run_first()).waits_for, tuple[str, ...])
    Limit(2, per=5)  # mistake
    await shop.start("3", order, 5)  # mistake
    shop.all(state="done")  # mistake
"""


@pytest.mark.soak(seconds=30)
@pytest.mark.parametrize("checker", ["mypy", "basedpyright"])
def test_a_checker_accepts_what_is_right_and_finds_each_mistake(tmp_path, checker):
    pytest.importorskip(checker, reason="it comes with the extra `dev`")
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "mypy.ini").write_text(MYPY_SETTINGS)
    settings = {"extraPaths": [str(ROOT)], "typeCheckingMode": "standard"}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    options = {
        "mypy": ["--strict", "--config-file", tmp_path / "mypy.ini", "--cache-dir", tmp_path / "cache", tmp_path],
        "basedpyright": ["--project", tmp_path, "--pythonpath", sys.executable],
    }
    command = [sys.executable, "-m", checker, *options[checker]]

    report = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    lines = enumerate(PROGRAM.splitlines(), 1)
    assert mistakes_in(report) == {("program.py", number) for number, line in lines if "# mistake" in line}, report
