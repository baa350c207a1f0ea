"""`Row`: runs a story at a usual size and at a large one, and compares what each of its operations costs."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from tests.growth.bench import Bench, Cost
from tests.helpers.folders import folder_in_memory

FLAT = 2.0
"""The allowed ratio of an operation whose job does not depend on the size."""

LINEAR = 15.0
"""The allowed ratio of an operation that must touch each of ten times as many things."""

ATTEMPTS = 3
"""Timers and gossip add to a count, more on a busy machine. Real growth shows in every attempt, so only that fails."""


@dataclass
class Row:
    """A story and its sizes.

    Attributes:
        name: names the test.
        story: an asynchronous function of a `Bench` and a size.
        quick: the usual and the large size for CI; None if the story takes long at any size.
        full: the sizes for the release check.
        allowed: the ratios of the operations whose job needs more than `FLAT`.
    """

    name: str
    story: Callable
    quick: tuple[int, int] | None
    full: tuple[int, int]
    allowed: dict[str, float] = field(default_factory=dict)

    def check(self, sizes: tuple[int, int], new_url: Callable[[], str] | None = None) -> None:
        """Fail if an operation grows too fast. `new_url` returns the URL of a new journal; None: use SQLite."""
        too_fast = self._too_fast(sizes, new_url)
        for _ in range(ATTEMPTS - 1):
            if too_fast:
                too_fast = {name: text for name, text in self._too_fast(sizes, new_url).items() if name in too_fast}
        assert not too_fast, "\n".join([f"from size {sizes[0]:,} to {sizes[1]:,}:", *too_fast.values()])

    def _too_fast(self, sizes, new_url) -> dict[tuple[str, str], str]:
        """Return a description of each count that exceeds its ratio. `pytest -s` shows all counts."""
        usual, large = (self._costs(size, new_url) for size in sizes)
        assert usual, "the story has measured nothing"
        found = {}
        for name, before in usual.items():
            after, allowed = large[name], self.allowed.get(name, FLAT)
            for unit, count in before.counts.items():
                line = f"{name}: {count:,.0f} -> {after.counts[unit]:,.0f} {unit}, allowed is {allowed:g} times as many"
                print(f"{self.name}, {line}")
                if after.counts[unit] > allowed * count:
                    grown = (after.functions - before.functions).most_common(5)
                    found[name, unit] = line + "".join(f"\n    {calls:+,.0f} in {where}" for where, calls in grown)
        return found

    def _costs(self, size, new_url) -> dict[str, Cost]:
        urls = {}

        def url_of(name):
            if name not in urls:
                urls[name] = Path(folder, name) if new_url is None else new_url()
            return urls[name]

        with folder_in_memory() as folder:
            bench = Bench(url_of, folder)
            asyncio.run(bench.run(self.story, size))
        return bench.costs
