"""The agent of `examples/agent`, as real processes that are killed."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path

import pytest

from tests.acceptance.examples_run import run_example
from tests.architecture.imports import ROOT

BEFORE_THE_REVIEW = [
    "model reads: complaint about A-1 A-2",
    *("model reads: find A-1", "tool tracks A-1", "model reads: A-1 is delivered"),
    *("model reads: find A-2", "tool tracks A-2", "model reads: A-2 is lost"),
    "model reads: A-2 is lost",
]


@contextmanager
def waiting_agent(journal: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Start the agent, and yield its process when it has asked for the review."""
    command = [sys.executable, "-m", "examples.agent", "work", "--journal", str(journal), *options]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            lines = takewhile(lambda line: not line.startswith("may I refund A-2?"), process.stdout)
            assert sorted(map(str.rstrip, lines)) == sorted(BEFORE_THE_REVIEW)  # the sub-agents run at the same time
            yield process
        finally:
            process.kill()


@pytest.mark.slow
def test_after_a_kill_only_the_step_in_progress_runs_again_and_pays_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    journal = tmp_path / "agent.db"
    with waiting_agent(journal, "--crash") as agent:
        assert run_example("agent", "approve", "--journal", journal) == ""
        assert agent.communicate(timeout=120)[0] == "tool refunds A-2\n"
        assert agent.returncode == -signal.SIGKILL

    end = ["answer: A-2 is refunded", "refunds in the ledger: 1"]
    assert run_example("agent", "work", "--journal", journal) == ""
    assert capsys.readouterr().out.splitlines() == ["tool refunds A-2", "model reads: A-2 is refunded", *end]
    assert run_example("agent", "work", "--journal", journal) == ""
    assert capsys.readouterr().out.splitlines() == end
    assert run_example("agent", "watch", "--journal", journal) == ""
    assert capsys.readouterr().out.splitlines() == [  # each once, although the agent was replayed
        "turn 1: delegate find A-1, find A-2",
        "turn 2: refund A-2",
        "turn 3: answer A-2 is refunded",
    ]


@pytest.mark.slow
def test_a_declined_refund_is_not_paid(tmp_path: Path) -> None:
    journal = tmp_path / "agent.db"
    with waiting_agent(journal) as agent:
        assert run_example("agent", "decline", "--journal", journal) == ""
        assert agent.communicate(timeout=120)[0].splitlines() == [
            "model reads: the refund of A-2 is declined",
            "answer: the refund of A-2 is declined",
            "refunds in the ledger: 0",
        ]
        assert agent.returncode == 0


@pytest.mark.slow
def test_a_review_before_the_start_is_refused(tmp_path: Path) -> None:
    assert "ticket-1" in run_example("agent", "approve", "--journal", tmp_path / "agent.db")
