"""Pauses between disturbances that leave a machine of any speed enough time to make progress."""

from collections.abc import Iterator, Sized
from random import Random

FRUITLESS_MAX = 5
"""After this many pauses in a row without a result, the pauses grow."""


def pauses(random: Random, shortest_seconds: float, longest_seconds: float, results: Sized) -> Iterator[float]:
    """Yield random pauses without end. They grow while `results` does not, because reconnecting can take longer."""
    fruitless = 0
    while True:
        before = len(results)
        yield random.uniform(shortest_seconds, longest_seconds) * max(1, fruitless / FRUITLESS_MAX)
        fruitless = fruitless + 1 if len(results) == before else 0
