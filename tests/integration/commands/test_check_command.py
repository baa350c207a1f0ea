"""`calliope check`: the exit code tells a deployment whether the classes read the journal."""

from pathlib import Path

import pytest

from tests.integration.commands.invitations import calliope, run_program
from tests.integration.commands.shells import Shell

CLASSES = "tests.integration.commands.invitations"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    run_program(tmp_path / "party.db", "Ada", "Grace", mails=2)
    return tmp_path / "party.db"


def test_a_module_in_the_current_folder_is_checked_and_the_journal_stays_as_it_is(path: Path) -> None:
    shell, before = Shell(path.parent), path.read_bytes()
    shell.write("party.py", "import msgspec\nEvent = msgspec.defstruct('Invited', [('name', str)])")
    command = shell.start("check", "party.db", "party:Event")
    assert command.communicate(timeout=120) == ("this code reads the journal (2 events)\n", "")
    assert (command.returncode, path.read_bytes() == before) == (0, True)


def test_a_problem_is_printed_and_gives_the_exit_code_1(path: Path) -> None:
    done = calliope("check", path, f"{CLASSES}:Mail")
    problem, verdict = done.stdout.splitlines()
    assert (done.exit_code, verdict) == (1, "this code does not read the journal (2 events)")
    assert problem.startswith("no class reads the type 'Invited'")
    for option in (("--ignore-unknown", "Invited"), ("--prefix", "other")):
        assert calliope("check", path, f"{CLASSES}:Mail", *option).exit_code == 0


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("party", "MODULE:NAME"),
        ("no_such_module:Event", "No module named"),
        (f"{CLASSES}:Absent", "no attribute 'Absent'"),
        ("math:pi", "an event type is a dataclass"),
    ],
)
def test_a_wrong_name_gives_the_exit_code_2(path: Path, name: str, message: str) -> None:
    done = calliope("check", path, name)
    assert (done.exit_code, message in done.stderr) == (2, True)
