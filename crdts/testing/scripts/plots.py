"""Invent scripts. Most are tiny, because most faults show in two or three calls, and later calls often hide them."""

from collections.abc import Iterator, Sequence
from itertools import chain, combinations_with_replacement, cycle, islice, product
from random import Random

from crdts.testing.command import Command
from crdts.testing.scripts.pool import Pool
from crdts.testing.scripts.script import NEW_LOG, SAME_COMMAND, SAME_METHOD, TIMES, UNDRAWN, Call, Script
from crdts.testing.scripts.subject import Subject

# A shape has one word for each call: its writer, followed by the writers that this one hears first.
_CONCURRENT = "a b"
_FIVE_WRITERS = "a b c d e"
_SHAPES_OF_THREE = ("a b c", "a a b", "a ba a", "a b ab", "a a a", "a ba ab")
"""Every way in which three calls can have seen each other; the chain both with one writer and with two."""
_SHAPES_OF_FOUR = ("a b a b", "a ba a b", "a b ab ba", "a a ba a", "a b ab b")
"""Two writers that both go on after a conflict. Faults of a merge often need that."""


class Plots:
    """Makes scripts for a type.

    Args:
        subject: the type under test.
        pool: the commands. Without a pool, the scripts leave their commands to be drawn.
        random: makes all choices.
        calls_max: the maximum number of calls in a script.
    """

    def __init__(self, subject: Subject, pool: Pool | None, random: Random, calls_max: int) -> None:
        self._subject = subject
        self._pool = pool
        self._random = random
        self._calls_max = calls_max

    def scripts(self, effort: int) -> Iterator[Script]:
        """Return about seven scripts for each unit of effort, the shortest first."""
        scripts = chain(
            self._pairs(3 * effort // 2),
            self._growing(),
            self._triples(3 * effort),
            self._mirrored(effort),
            self._longer(effort),
            self._large_from_pool(effort),
        )
        return (script[: self._calls_max] for script in scripts)

    def _pairs(self, count: int) -> Iterator[Script]:
        commands = self._pool.commands if self._pool else []
        if 0 < len(commands) * (len(commands) + 1) // 2 <= 1.75 * count:
            yield from (self._timed(_shaped(_CONCURRENT, pair)) for pair in combinations_with_replacement(commands, 2))
        else:
            yield from self._by_methods([_CONCURRENT], count)

    def _growing(self) -> Iterator[Script]:
        """Yield different commands of each method, because a state can go wrong only when it has several entries."""
        if self._pool is not None:
            for method, shape in product(self._pool.methods, (*_SHAPES_OF_THREE, "a a a a a a", _FIVE_WRITERS)):
                yield self._timed(_shaped(shape, self._pool.distinct(self._random, [method] * len(shape.split()))))

    def _triples(self, count: int) -> Iterator[Script]:
        commands = self._pool.commands if self._pool else []
        if 0 < len(commands) ** 3 * len(_SHAPES_OF_THREE) <= count and not self._subject.reads_clock:
            yield from (_shaped(*each) for each in product(_SHAPES_OF_THREE, product(commands, repeat=3)))
        else:
            yield from self._by_methods(_SHAPES_OF_THREE, count)

    def _by_methods(self, shapes: Sequence[str], count: int) -> Iterator[Script]:
        """Yield each combination of a shape and methods in turn, with related arguments."""
        methods = self._pool.methods if self._pool else [""]
        combined = list(product(shapes, product(methods, repeat=len(shapes[0].split()))))
        self._random.shuffle(combined)
        for shape, chosen in islice(cycle(combined), count):
            yield self._timed(_shaped(shape, self._commands(chosen)))

    def _mirrored(self, effort: int) -> Iterator[Script]:
        """Let two writers make the same two calls. A merge must then tell apart entries that look alike."""
        if self._pool is None:
            yield from [_shaped("a b a b", [UNDRAWN, SAME_COMMAND] * 2)] * effort
            return
        for methods in islice(cycle(product(self._pool.methods, repeat=2)), effort // 3):
            first, second = self._commands(methods)
            yield self._timed(_shaped("a b a b", [first, first, second, second]))

    def _longer(self, effort: int) -> Iterator[Script]:
        random = self._random
        for _ in range(2 * effort // 3):
            yield self._timed(_shaped(random.choice(_SHAPES_OF_FOUR), self._few_commands(4)))
        for _ in range(effort):
            writers = random.choice([("a", "b"), ("a", "b", "c"), ("a", NEW_LOG)])
            yield self._eventful(self._chatting(writers, self._few_commands(random.randint(3, 6)), 0.35))

    def large(self) -> Iterator[Script]:
        """Yield a script with five writers, and one with many calls. Each costs as much as dozens of others."""
        random = self._random
        yield self._timed(_shaped(_FIVE_WRITERS, self._uniform_commands(5)))[: self._calls_max]
        commands = self._uniform_commands(random.randint(3 * self._calls_max // 4, self._calls_max))
        yield self._chatting(random.choice(["ab", "abc", "abcde"]), commands, 0.15)

    def _large_from_pool(self, effort: int) -> Iterator[Script]:
        if self._pool is None:
            return
        for method in [method for method in self._pool.methods if method != "clear"][: effort // 10]:
            # One method alone reaches the largest state.
            yield self._chatting("ab", self._pool.distinct(self._random, [method] * self._calls_max), 0.1)
        for _ in range(effort // 30):
            yield from self.large()

    def _chatting(self, writers: Sequence[str], commands: Sequence[Command], chance: float) -> Script:
        """Return calls by random writers. Before a call, its writer hears another one with some chance."""
        calls = []
        for command in commands:
            writer, other = self._random.sample(writers, 2)
            calls.append(Call(writer, command, (other,) if self._random.random() < chance else ()))
        return self._timed(tuple(calls))

    def _eventful(self, script: Script) -> Script:
        """Add merges, restarts, outdated copies or tidying: one kind only, so that a failure points to its cause."""
        event = self._random.choice(["merges", "restarts", "is_outdated", *["tidies"] * self._subject.can_tidy])
        return tuple(call._replace(**{event: self._random.random() < 0.6}) for call in script)  # type: ignore[arg-type]

    def _timed(self, script: Script) -> Script:
        if self._random.random() < 0.4:  # the specification applies only to calls without a time
            return script
        return tuple(call._replace(time=self._random.choice(TIMES)) for call in script)

    def _commands(self, methods: Sequence[str]) -> list[Command]:
        commands: list[Command] = []
        for method in methods:
            commands.append(self._pool.pick(self._random, method, commands) if self._pool else UNDRAWN)
        return commands

    def _few_commands(self, count: int) -> list[Command]:
        """Return related commands. In half of the cases, two of them are repeated."""
        methods = self._pool.methods if self._pool else [""]
        if self._random.random() < 0.5:
            return self._commands(self._random.choices(methods, k=count))
        two = self._commands(self._random.sample(methods * (1 if len(methods) > 1 else 2), 2))
        return self._random.choices(two, k=count)

    def _uniform_commands(self, count: int) -> list[Command]:
        """Return commands of mostly one method. A state grows only if few calls remove something."""
        if self._pool is None:
            return [SAME_METHOD] * count
        random, methods = self._random, self._pool.methods
        usual = random.choice([method for method in methods if method != "clear"] or methods)
        chosen = [usual if place < count * 0.8 else random.choice(methods) for place in range(count)]
        return self._pool.distinct(random, chosen)


def _shaped(shape: str, commands: Sequence[Command]) -> Script:
    words = shape.split()
    return tuple(Call(word[0], command, tuple(word[1:])) for word, command in zip(words, commands, strict=True))
