"""`calliope parked`: events that another program could not handle are listed, retried and skipped from a shell."""

import json
from pathlib import Path

import pytest

from tests.integration.commands.invitations import calliope, run_program


def test_parked_events_are_listed_retried_and_skipped(tmp_path: Path) -> None:
    path = tmp_path / "party.db"
    assert run_program(path, "Ada", "Alan", "Grace", refused="Ada Alan") == ["Grace"]

    listed = calliope("parked", path)
    as_json = calliope("parked", path, "--format", "jsonl", "--of", "receptor:mails")
    traced = calliope("parked", path, "--traceback")
    decided = calliope("parked", path, "--retry", "1", "--skip", "2")
    waiting = calliope("parked", path)
    mailed = run_program(path, "Edsger", mails=2)

    assert listed.stdout.splitlines() == [
        "receptor:mails  1  Invited  party  KeyError: 'address'",
        "receptor:mails  2  Invited  party  KeyError: 'address'",
    ]
    assert [json.loads(line)["position"] for line in as_json.stdout.splitlines()] == [1, 2]
    assert json.loads(as_json.stdout.splitlines()[0])["traceback"].startswith("Traceback")
    assert traced.stdout.splitlines()[:2] == [listed.stdout.splitlines()[0], "    Traceback (most recent call last):"]
    assert decided.exit_code == 0
    assert waiting.stdout == "receptor:mails  1  Invited  party  KeyError: 'address'  (to be retried)\n"
    assert sorted(mailed) == ["Ada", "Edsger"]
    assert calliope("parked", path).stdout == ""


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--retry", "7"], "no event is parked at position 7; nothing was changed"),
        (["--retry", "1", "--of", "receptor:other"], "no event is parked by receptor:other at position 1"),
        (["--retry", "1", "--skip", "1"], "cannot be both retried and skipped"),
    ],
)
def test_only_parked_events_can_be_retried_or_skipped(tmp_path: Path, arguments: list[str], message: str) -> None:
    path = tmp_path / "party.db"
    run_program(path, "Ada", "Grace", refused="Ada")
    refused = calliope("parked", path, *arguments)
    assert refused.exit_code != 0
    assert message in refused.stderr
    assert not calliope("parked", path).stdout.endswith("(to be retried)\n")
