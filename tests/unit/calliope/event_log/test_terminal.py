"""No command lets the text of a journal or of a file control the terminal."""

import json

import pytest
from click.testing import CliRunner

from replication.commands.application import application

TEXT = "a\x1b[2J\x9b2J\x7f\u202e"


@pytest.mark.slow
def test_commands_escape_control_characters(tmp_path):
    log, journal = tmp_path / "log.jsonl", str(tmp_path / "log.db")
    event = {"stream": TEXT, "type": TEXT, "time": "2026-03-02", "tags": [TEXT], TEXT: TEXT}
    log.write_text(json.dumps(event))

    def run(*arguments):
        result = CliRunner().invoke(application, arguments, color=True)
        assert result.output.replace("\n", "").isprintable()
        assert result.exit_code == 0
        return result.output

    run("import", str(log), "--dry-run")
    run("import", str(log), "--into", journal)
    run("events", journal, TEXT)
    run("streams", journal)
    assert json.loads(run("events", journal, TEXT, "--format", "jsonl"))["data"] == {TEXT: TEXT}
    assert json.loads(run("streams", journal, "--format", "jsonl"))["stream_id"] == TEXT
    assert json.loads(run("export", journal))[TEXT] == TEXT
