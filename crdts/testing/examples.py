"""Run a function on examples that Hypothesis draws."""

from collections.abc import Callable, Iterable

import hypothesis
from hypothesis import HealthCheck, Phase, Verbosity, given, settings
from hypothesis import strategies as st
from hypothesis.errors import StopTest, Unsatisfiable, UnsatisfiedAssumption

_BEGUN_PER_EXAMPLE = 5
"""How many long examples may do a part of their work, for each one that is wanted whole."""


class _Enough(BaseException):
    """Ends the examples. Hypothesis would catch an `Exception`, and report it."""


def run_examples[T](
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


def run_long_examples(work: Callable[[st.DataObject], Iterable[object]], count: int, seed: int | None) -> None:
    """Run about `count` examples that draw many commands. `work` yields after each part that is of use by itself.

    Hypothesis discards a whole example if one filter fails, or if its draws exceed 8 KiB. That can happen to every long
    example of an ordinary strategy, so the finished parts of a discarded example count too.

    Raises:
        Unsatisfiable: no example has finished a part.
    """
    begun = 0

    def run(data: st.DataObject) -> None:
        nonlocal begun
        try:
            for index, _ in enumerate(work(data)):
                begun += index == 0
        except StopTest, UnsatisfiedAssumption:
            # Hypothesis would try hundreds of times. To stop anywhere else would make the draws look flaky to it.
            if begun >= _BEGUN_PER_EXAMPLE * count:
                raise _Enough from None
            raise

    try:
        run_examples(st.data(), run, count, seed)
    except _Enough, Unsatisfiable:
        if not begun:
            raise
