"""The commands that remove old events, and those that read such a journal, on the stored sample of this format."""

import tarfile
from pathlib import Path

import pytest
from click.testing import CliRunner

from replication.commands.application import application

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "archive-1.tar.gz"


@pytest.fixture(autouse=True)
def sample(tmp_path, monkeypatch):
    """The journal had events of the streams a, b, a, b, a, c, c; a was archived, and b as a whole."""
    with tarfile.open(SAMPLE) as files:
        for member in files:
            (tmp_path / member.name).write_bytes(files.extractfile(member).read())
    monkeypatch.chdir(tmp_path)


def run(line: str, code: int = 0, answer: str = "") -> str:
    result = CliRunner().invoke(application, line.split(), input=answer, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


def exported(arguments: str) -> str:
    return "".join(line[0] for line in run(f"export {arguments} --format csv").splitlines()[1:])


@pytest.mark.slow
def test_removed_events_come_from_the_archive_or_are_skipped_on_request():
    for line in ("export j.db", "export j.db --prefix b", "events j.db a"):
        assert "archived or deleted" in run(line, 1)
    assert exported("j.db --archive old.db") == "ababacc"
    assert exported("j.db --skip-removed") == "acc"
    assert exported("j.db --skip-removed --stream a") == "a"
    assert len(run("events j.db a --archive old.db").splitlines()) == 3
    assert len(run("events j.db a --skip-removed").splitlines()) == 1
    assert len(run("events old.db a").splitlines()) == 2


@pytest.mark.slow
def test_archiving_leaves_journals_that_can_be_verified_and_copied():
    assert run("archive j.db --to old.db --older-than 2020-01-01") == "0 events archived\n"
    assert run("archive j.db --to old.db --older-than 30d") == "1 events archived\n"
    run("copy j.db rest.db")
    run("copy j.db all.db --archive old.db")
    assert (exported("rest.db --skip-removed"), exported("all.db")) == ("ac", "ababacc")
    for name in ("j.db", "old.db", "rest.db"):
        run(f"verify {name}")
    for command in ("lag", "parked", "jobs", "streams"):
        run(f"{command} j.db")


@pytest.mark.slow
def test_a_stream_is_deleted_after_confirmation():
    run("delete-stream j.db c", 1, "n\n")
    run("delete-stream j.db a --archive old.db", 0, "y\n")
    assert exported("j.db --archive old.db") == "bbcc"
    assert "there is no stream 'a'" in run("delete-stream j.db a --yes", 1)


@pytest.mark.slow
def test_wrong_arguments_change_nothing():
    assert "choose the events" in run("archive j.db --to new.db", 2)
    assert "not '30'" in run("archive j.db --to new.db --older-than 30", 2)
    assert "no journal new.db" in run("delete-stream j.db a --archive new.db --yes", 2)
    assert "its own archive" in run("archive j.db --to j.db --prefix c", 1)
    assert not Path("new.db").exists()
    assert exported("j.db --skip-removed") == "acc"
