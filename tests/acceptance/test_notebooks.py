"""Each notebook runs from top to bottom, and is stored with the outputs of such a run. Its checks judge answers."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.wrong_answers import MISTAKES

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "notebooks"
NOTEBOOKS = [FOLDER / f"{name}.ipynb" for name in ("three_replicas", "causality", "write_a_crdt", "bank")]
BYTES_MAX = 400_000
VARYING = re.compile(r"(lost: median|under way at) .*")  # these depend on the protocol's timing or the order of tasks


def code_cells(notebook: Path) -> list[dict[str, Any]]:
    return [cell for cell in json.loads(notebook.read_bytes())["cells"] if cell["cell_type"] == "code"]


def kinds_of_outputs(cell: dict[str, Any]) -> set[str]:
    """Return "stdout" if a cell prints, "image/png" if it draws, and "stderr" if it warns."""
    return {kind for output in cell["outputs"] for kind in (output.get("data") or [output.get("name", "error")])}


def printed(cell: dict[str, Any]) -> str:
    return "".join("".join(output["text"]) for output in cell["outputs"] if output.get("name") == "stdout")


def solutions(notebook: Path) -> list[str]:
    page = (FOLDER / "solutions" / f"{notebook.stem}.md").read_text(encoding="utf-8")
    return re.findall(r"```python\n(.*?)```", page, re.DOTALL)


def execute(notebook: Path) -> None:
    """Run a notebook in its own folder, beside only the modules that a teacher copies."""
    for name in ("drawings.py", "checks.py", "execute.py"):
        shutil.copy(FOLDER / name, notebook.parent)
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "IPYTHONDIR": str(notebook.parent)}
    environment.pop("MPLBACKEND", None)

    result = subprocess.run(
        [sys.executable, "execute.py", notebook.name],
        cwd=notebook.parent,
        env=environment,
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )

    assert result.returncode == 0, result.stderr[-3000:]


def test_each_lesson_is_listed_and_ends_with_a_link_to_the_next() -> None:
    assert set(FOLDER.glob("*.ipynb")) == set(NOTEBOOKS)
    listed = re.findall(r"\]\((\w+\.ipynb)\)", (FOLDER / "README.md").read_text(encoding="utf-8"))
    assert listed == [notebook.name for notebook in NOTEBOOKS]
    for notebook, following in zip(NOTEBOOKS, [*listed[1:], "README.md"], strict=True):
        assert f"]({following})" in "".join(json.loads(notebook.read_bytes())["cells"][-1]["source"])


@pytest.mark.parametrize("notebook", NOTEBOOKS, ids=lambda path: path.stem)
def test_each_exercise_has_a_check_a_solution_and_a_wrong_answer_and_is_stored_unsolved(notebook: Path) -> None:
    count = len(re.findall(r"### \d\. ", notebook.read_text(encoding="utf-8")))
    cells = {cell["id"]: cell for cell in code_cells(notebook) if cell["id"].startswith(("answer-", "check-"))}

    assert [*cells] == [f"{kind}-{number + 1}" for number in range(count) for kind in ("answer", "check")]
    assert count == len(solutions(notebook)) == len([each for each in MISTAKES[notebook.stem] if each]) > 0
    assert all("is still None" in printed(cells[f"check-{number + 1}"]) for number in range(count))


@pytest.mark.soak
@pytest.mark.parametrize("notebook", NOTEBOOKS, ids=lambda path: path.stem)
def test_each_check_passes_the_solution_and_fails_for_no_answer_and_for_wrong_ones(
    notebook: Path, tmp_path: Path
) -> None:
    content = json.loads(notebook.read_bytes())
    cells = {cell["id"]: cell for cell in code_cells(notebook)}
    content["cells"] = [cell for name, cell in cells.items() if not name.startswith(("answer-", "check-"))]
    expected = {}
    for number, (solution, mistakes) in enumerate(zip(solutions(notebook), MISTAKES[notebook.stem], strict=True), 1):
        answer, check = cells[f"answer-{number}"], cells[f"check-{number}"]
        assert all(mistake.right in solution for mistake in mistakes)
        attempts = [
            (answer["source"], "Not yet: ", "is still None"),
            *((solution.replace(right, wrong), "Not yet: ", hint) for right, wrong, hint in mistakes),
            (solution, "Right. ", ""),  # last, because the next exercise may build on it
        ]
        for attempt, (source, verdict, hint) in enumerate(attempts):
            name = f"{number}-{attempt}"
            content["cells"] += [answer | {"id": f"answer-{name}", "source": source}, check | {"id": f"check-{name}"}]
            expected[f"check-{name}"] = verdict, hint
    answered = tmp_path / notebook.name
    answered.write_text(json.dumps(content))

    execute(answered)

    outputs = {cell["id"]: printed(cell) for cell in code_cells(answered)}
    for name, (verdict, hint) in expected.items():
        assert re.findall(r"(?m)^(?:Right\. |Not yet: )", outputs[name]) == [verdict], (name, outputs[name])
        assert hint in outputs[name], name


@pytest.mark.soak
@pytest.mark.parametrize("notebook", NOTEBOOKS, ids=lambda path: path.stem)
def test_every_notebook_runs_and_each_cell_that_prints_or_draws_has_stored_outputs(
    notebook: Path, tmp_path: Path
) -> None:
    executed = Path(shutil.copy(notebook, tmp_path))

    execute(executed)

    now, stored = code_cells(executed), code_cells(notebook)
    assert [cell["execution_count"] for cell in stored] == [*range(1, len(now) + 1)]
    assert [kinds_of_outputs(cell) for cell in stored] == [kinds_of_outputs(cell) for cell in now], (
        "run `python notebooks/execute.py notebooks/*.ipynb`"
    )
    assert sum("image/png" in kinds_of_outputs(cell) for cell in stored) >= 3
    stored_texts, new_texts = ([VARYING.sub("", printed(cell)) for cell in cells] for cells in (stored, now))
    assert stored_texts == new_texts, "run the notebook again, and compare its sentences with the new outputs"


@pytest.mark.parametrize("notebook", NOTEBOOKS, ids=lambda path: path.stem)
def test_stored_notebooks_are_small_and_have_no_warnings_and_no_paths_of_a_machine(notebook: Path) -> None:
    assert notebook.stat().st_size < BYTES_MAX
    for cell in code_cells(notebook):
        assert not {"stderr", "error"} & kinds_of_outputs(cell)
        assert not any(path in json.dumps(cell["outputs"]) for path in ("/home/", "/tmp/", "/Users/", "site-packages"))
