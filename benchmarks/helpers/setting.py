"""A benchmark's settings: workload size, rounds, time limit and directory for temporary files."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Self


@dataclass(frozen=True)
class Setting:
    """How thoroughly to measure.

    Attributes:
        directory: holds the temporary files, so its disk is measured too.
        share: the fraction of the full workload to run.
        rounds: the maximum number of measurements per contender.
        seconds: the time after which a table begins no further round.
        trace: a recorded editing session for the text benchmarks; None: one is generated.
    """

    directory: Path
    share: float = 1.0
    rounds: int = 5
    seconds: float = 8.0
    trace: Path | None = None

    def count(self, full: int, least: int = 1) -> int:
        """Return `full` scaled by `share`, but at least `least`."""
        return max(least, round(full * self.share))

    def duration(self, full: float) -> float:
        """Return the seconds that a timed run lasts: `full` scaled by `share`, at most `full`."""
        return full * min(1.0, self.share)

    @contextmanager
    def folder(self) -> Iterator[Path]:
        """Yield an empty folder, then remove it and its contents."""
        with TemporaryDirectory(dir=self.directory) as name:
            yield Path(name)

    def in_folder(self, measure: Callable[[Path], float]) -> Callable[[], float]:
        """Return a function that measures in an empty folder and then removes it."""

        def measure_in_folder() -> float:
            with self.folder() as folder:
                return measure(folder)

        return measure_in_folder

    def once(self) -> Self:
        """Return a copy with a single round."""
        return replace(self, rounds=1)
