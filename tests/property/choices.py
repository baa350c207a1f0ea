"""The steps of a random story, and all their choices, from one draw of Hypothesis.

A draw costs about 30 microseconds whatever its size, and a nested strategy draws at every level. That is more than most
steps cost. So Hypothesis draws only a seed, a length, and one byte for each step. This byte is the step's first choice,
usually its kind; its other choices come from the seed. Hypothesis shrinks a failure by setting bytes to 0, which
removes their steps and leaves the choices of all other steps as they were.

`check_at_random` needs no draw at all, for stories that cost little more than an example of Hypothesis (0.9 ms).
"""

from collections.abc import Callable, Sequence
from hashlib import shake_128
from random import Random

import hypothesis
from hypothesis import strategies as st

SEED_BYTES = 4


class Choices:
    """An endless series of choices. Equal seeds give equal series; the first byte alone decides the first choice."""

    def __init__(self, seed: bytes) -> None:
        self._seed = seed
        self._left = [seed[0]]

    def below(self, count: int) -> int:
        """Return a number from 0 to `count - 1`."""
        if count > 256:
            return int.from_bytes(self.data(count.bit_length() // 8 + 2)) % count
        if not self._left:
            self._seed = shake_128(self._seed).digest(32)
            self._left += self._seed
        return self._left.pop() * count >> 8

    def between(self, lowest: int, highest: int) -> int:
        """Return a number from `lowest` to `highest`, both included."""
        return lowest + self.below(highest - lowest + 1)

    def flip(self) -> bool:
        """Return False or True."""
        return self.below(2) == 1

    def data(self, length: int) -> bytes:
        """Return any bytes of this length."""
        return bytes([self.below(256) for _ in range(length)])

    def pick[T](self, items: Sequence[T]) -> T:
        """Return one of the items."""
        return items[self.below(len(items))]

    def maybe[T](self, items: Sequence[T]) -> T | None:
        """Return None in half of the cases, otherwise one of the items."""
        return self.pick(items) if self.flip() else None

    def several[T](self, make: Callable[[Choices], T], lowest: int, highest: int) -> list[T]:
        """Return `lowest` to `highest` results of `make`."""
        return [make(self) for _ in range(self.between(lowest, highest))]


def or_none[T](items: Sequence[T]) -> Callable[[Choices], T | None]:
    """Return a function that chooses None in half of the cases, otherwise one of the items."""
    return lambda choices: choices.maybe(items)


class Plan:
    """The choices of one story.

    Attributes:
        steps: the choices of each step.
        rest: the choices before and after the steps.
    """

    def __init__(self, drawn: bytes, steps_min: int) -> None:
        self._arguments = drawn, steps_min
        seed, length, firsts = drawn[:SEED_BYTES], drawn[SEED_BYTES], drawn[SEED_BYTES + 1 :]
        firsts = firsts[: steps_min + (length * (len(firsts) - steps_min + 1) >> 8)]
        self.steps = [Choices(bytes((first, index)) + seed) for index, first in enumerate(firsts) if first]
        self.rest = Choices(seed)

    def __repr__(self) -> str:
        return f"Plan{self._arguments}"


def plans(steps_min: int, steps_max: int) -> st.SearchStrategy[Plan]:
    """Return a strategy for stories of `steps_min` to `steps_max` steps, at most 255. Shrinking removes steps."""
    length = SEED_BYTES + 1 + steps_max
    return st.binary(min_size=length, max_size=length).map(lambda drawn: Plan(drawn, steps_min))


def check_at_random(
    check: Callable[[Plan], None],
    steps_min: int,
    steps_max: int,
    *,
    examples: int,
    shrinks: bool = True,
    seed: int | None = None,
) -> None:
    """Check plans like those of `plans`. A failure loses steps as long as it still fails, and is raised with its notes.

    Without a seed, the profile of Hypothesis decides whether every run checks the same plans.
    """
    random = Random(0 if seed is None and hypothesis.settings().derandomize else seed)

    def failure_of(drawn: bytes) -> Exception | None:
        _notes.clear()
        plan = Plan(drawn, steps_min)
        try:
            check(plan)
        except Exception as failure:
            failure.add_note("\n".join([repr(plan), *_notes]))
            return failure
        return None

    def shrunk(drawn: bytes, failure: Exception) -> Exception:
        for place in reversed(range(SEED_BYTES + 1, len(drawn))):
            shorter = drawn[:place] + b"\0" + drawn[place + 1 :]
            if shorter != drawn and (still := failure_of(shorter)) is not None:
                return shrunk(shorter, still)
        return failure

    for _ in range(examples):
        drawn = random.randbytes(SEED_BYTES + 1 + steps_max)
        if (failure := failure_of(drawn)) is not None:
            raise shrunk(drawn, failure) if shrinks else failure


def note(line: str) -> None:
    """Add a line to the report of a failure, under Hypothesis or `check_at_random`."""
    if hypothesis.currently_in_test_context():
        hypothesis.note(line)
    else:
        _notes.append(line)


_notes: list[str] = []
