"""Run a function on examples that Hypothesis draws."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import hypothesis
from hypothesis import HealthCheck, Phase, Verbosity, given, settings
from hypothesis import strategies as st

T = TypeVar("T")


def run_examples(
    strategy: st.SearchStrategy[T],
    check: Callable[[T], object],
    count: int,
    seed: int | None,
    phases: tuple[Phase, ...] = (Phase.generate,),
) -> None:
    """Call `check` with up to `count` examples. Without a seed, the active profile decides which ones."""

    @settings(
        max_examples=count,
        deadline=None,
        database=None,  # its key would be this function for every type
        report_multiple_bugs=False,
        verbosity=Verbosity.quiet,  # the story is the report
        phases=phases,
        suppress_health_check=list(HealthCheck),
    )
    @given(strategy)
    def run(example: T) -> None:
        check(example)

    (run if seed is None else hypothesis.seed(seed)(run))()
