"""`make desktop` runs these tests in an environment with Qt, PyInstaller and Calliope's wheel."""

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.helpers import bank
from tests.helpers.manual import programs_in

HERE = Path(__file__).parent


def run(folder: Path, *command) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "QT_QPA_PLATFORM": "offscreen", "LC_ALL": "C.UTF-8"}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=1200)
    assert done.returncode == 0, done.stderr
    return done


def test_the_window_of_the_manual_shows_what_is_typed_and_keeps_it(tmp_path):
    (tmp_path / "window.py").write_text(programs_in("docs/programs/desktop.md")[0])
    shutil.copy(HERE / "typist.py", tmp_path)
    assert run(tmp_path, sys.executable, "typist.py", "tea", "close").stdout == "tea\n"
    assert run(tmp_path, sys.executable, "typist.py", "milk", "quit").stdout == "milk tea\n"
    assert (tmp_path / ".local/share/Shopping/journal.db").exists()
    assert "running" not in (tmp_path / ".cache/Shopping/mark").read_text()


def test_the_offline_program_of_the_readme_syncs_under_qasync(tmp_path):
    program = programs_in("README.md")[-1].replace("asyncio", "qasync")
    done = run(tmp_path, sys.executable, "-c", program)
    assert ("milk" in done.stdout, done.stderr) == (True, "")


@pytest.fixture(scope="module")
def frozen(tmp_path_factory) -> Path:
    """The README's offline program. It then runs the files that its arguments name, which PyInstaller has not seen."""
    folder = tmp_path_factory.mktemp("frozen")
    ending = "import runpy, sys\nfor file in sys.argv[1:]: runpy.run_path(file)\n"
    (folder / "app.py").write_text(programs_in("README.md")[-1] + ending)
    run(folder, sys.executable, "-m", "PyInstaller", "app.py")
    return folder / "dist/app/app"


def test_the_offline_program_of_the_readme_runs_frozen(frozen, tmp_path):
    done = run(tmp_path, frozen)
    assert ("milk" in done.stdout, done.stderr) == (True, "")


@pytest.mark.parametrize(
    ("page", "expected"),
    [("domain/projections", "42)"), ("domain/workflows", "for parcel-4"), ("events/personal-data", "grace@")],
)
def test_extras_work_frozen(frozen, tmp_path, page, expected):
    (tmp_path / "more.py").write_text(programs_in(f"docs/{page}.md")[0])
    assert expected in run(tmp_path, frozen, "more.py").stdout


def test_a_frozen_program_has_the_lazily_imported_libraries_but_no_framework(frozen, tmp_path):
    unwanted = ["django", "gevent", "hypothesis", "pytest"]
    assert all(map(find_spec, unwanted))
    (tmp_path / "more.py").write_text(
        "import dateutil.parser, openpyxl.reader.excel, psycopg, rich.progress, sqlalchemy.exc, zeroconf\n"
        "from importlib.util import find_spec\n"
        f"print('bundled:', list(filter(find_spec, {unwanted})))"
    )
    assert run(tmp_path, frozen, "more.py").stdout.splitlines()[-1] == "bundled: []"


def test_a_frozen_hub_has_its_page_and_refuses_a_backup_that_would_lack_files(frozen, tmp_path):
    printed = run(tmp_path, frozen, HERE / "office.py").stdout
    assert "the page answers 200" in printed
    assert "acme: a frozen program cannot copy" in printed


def test_a_frozen_program_shares_snapshots_with_its_source_and_notices_a_corrected_evolve(tmp_path):
    shutil.copy(bank.__file__, tmp_path)  # the modules beside it would hide libraries
    run(tmp_path, sys.executable, "-m", "PyInstaller", "bank.py")
    program = tmp_path / "dist/bank/bank"
    run(tmp_path, sys.executable, "bank.py", "0", "book")
    assert run(tmp_path, program, "0", "load", "book").stdout == bank.printed(600)
    assert run(tmp_path, program, "0", "load").stdout == bank.printed(1200)
    assert run(tmp_path, program, "30", "load").stdout == bank.printed(840, 12)
