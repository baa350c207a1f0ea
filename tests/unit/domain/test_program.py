"""A program counts as gone only if that is certain."""

import os
import sys
from pathlib import Path

import pytest

from calliope.domain.reacting.program import is_gone, this_program


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux identifies programs")
@pytest.mark.parametrize(("answer", "expected"), [(PermissionError, False), (ProcessLookupError, True)])
def test_a_process_that_proc_hides_is_gone_only_if_the_kernel_says_so(monkeypatch, answer, expected):
    program, read_text = this_program(), Path.read_text

    def hiding(path, *arguments, **options):
        if path.name == "stat":
            raise FileNotFoundError
        return read_text(path, *arguments, **options)

    def kill(pid, signal):
        raise answer

    monkeypatch.setattr(Path, "read_text", hiding)
    monkeypatch.setattr(os, "kill", kill)
    assert is_gone(program) is expected
