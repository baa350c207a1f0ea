"""`Pool`: commands that are drawn once, and combined in many scripts.

Drawing a command takes longer than running it. And independent draws seldom conflict: most faults need two calls that
name the same element, or have the same score. So the pool prefers commands that share an argument.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from hypothesis import strategies as st

from crdts.testing.command import Command
from crdts.testing.examples import run_long_examples
from crdts.testing.rendering import rendered
from crdts.testing.scripts.script import DELETE, complexity
from crdts.testing.steps import draw_command

_DRAWS = 25
"""The number of commands in one example of Hypothesis."""


class Pool:
    """Distinct commands of one strategy.

    Attributes:
        commands: all of them, the simplest first.
        methods: the names of their methods.
    """

    def __init__(self, commands: Sequence[Command]) -> None:
        self.commands = sorted({str(each): each for each in commands}.values(), key=complexity)
        self._by_method: defaultdict[str, list[Command]] = defaultdict(list)
        self._by_atom: defaultdict[tuple[str, str], list[Command]] = defaultdict(list)
        for command in self.commands:
            self._by_method[command.method].append(command)
            for atom in dict.fromkeys(_atoms(command.args)):
                self._by_atom[command.method, atom].append(command)
        self.methods = sorted(self._by_method)

    def distinct(self, random: Random, methods: Sequence[str]) -> list[Command]:
        """Return a command for each method. None is repeated before all others of its method have been used."""
        left: dict[str, list[Command]] = {}
        commands = []
        for method in methods:
            if not left.get(method):
                left[method] = random.sample(self._by_method[method], len(self._by_method[method]))
            commands.append(left[method].pop())
        return commands

    def pick(self, random: Random, method: str, earlier: Sequence[Command]) -> Command:
        """Return a command of a method. Mostly it shares an argument with an earlier command, if one does."""
        atoms = [atom for each in earlier for atom in _atoms(each.args) if (method, atom) in self._by_atom]
        if atoms and random.random() < 0.7:
            return random.choice(self._by_atom[method, random.choice(atoms)])
        return random.choice(self._by_method[method])


def drawn_pool(strategy: st.SearchStrategy[Any], examples: int, seed: int | None, *, deletes: bool) -> Pool | None:
    """Draw a pool. Return None if its commands must not be repeated, because they contain unique ids.

    Args:
        strategy: the strategy for one command.
        examples: the number of examples to draw.
        seed: as for `check_convergence`.
        deletes: whether to add `clear` if the strategy lacks it.
    """
    batches: list[list[Command]] = []

    def draw_batch(data: st.DataObject) -> Iterator[None]:
        batch: list[Command] = []
        batches.append(batch)
        for _ in range(_DRAWS):
            batch.append(draw_command(data.draw, strategy))
            yield

    run_long_examples(draw_batch, examples, seed)
    is_comparable = any(len(batch) > 1 for batch in batches)  # otherwise only a pool can bring two commands together
    if is_comparable and _has_unique_argument(batches):
        return None
    commands = [command for batch in batches for command in batch]
    lacks_clear = deletes and all(command.method != "clear" for command in commands)
    return Pool([*commands, DELETE] if lacks_clear else commands)


def _has_unique_argument(batches: list[list[Command]]) -> bool:
    """Return whether an argument never repeats within an example, as with `st.uuids()`. A type may rely on that."""
    repeats: defaultdict[tuple[str, int], bool] = defaultdict(bool)
    for batch in batches:
        seen = set()
        for command in batch:
            for place, text in enumerate(map(rendered, command.args)):
                repeats[command.method, place] |= (command.method, place, text) in seen
                seen.add((command.method, place, text))
    return not all(repeats.values())


def _atoms(value: Any) -> Iterator[str]:
    if isinstance(value, tuple | list):
        for part in value:
            yield from _atoms(part)
    else:
        yield rendered(value)
