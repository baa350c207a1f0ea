"""Runs the command line of an example in the test process, because starting Python takes half a second."""

import runpy
import sys

import pytest


def run_example(name: str, *arguments: object) -> str:
    """Run an example to its end. Return the argument of its `sys.exit`, or an empty text."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(sys, "argv", [name, *map(str, arguments)])
        patched.delitem(sys.modules, f"examples.{name}", raising=False)  # runpy warns if another test has imported it
        try:
            runpy.run_module(f"examples.{name}", run_name="__main__")
        except SystemExit as exit_:
            return str(exit_.code)
    return ""
