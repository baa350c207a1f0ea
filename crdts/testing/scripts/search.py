"""Play scripts until one fails, and simplify that one.

A random walk spends most of its time on drawing, and tries one order of delivery. A script fixes only the calls
(`plots.py`). A stage plays them (`stage.py`), and then all routes to all states are compared (`routes.py`). The same
calls are also made inside a map (`in_map.py`), by one writer in several ways (`same_calls.py`), and in a second
process.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from random import Random
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.errors import Unsatisfiable

from crdts.testing.command import Command
from crdts.testing.examples import run_long_examples
from crdts.testing.member import Member
from crdts.testing.scripts.in_map import check_in_map
from crdts.testing.scripts.plots import Plots
from crdts.testing.scripts.pool import drawn_pool
from crdts.testing.scripts.routes import Routes
from crdts.testing.scripts.same_calls import SameCalls
from crdts.testing.scripts.script import Script, simpler
from crdts.testing.scripts.second_process import Sample, check_in_second_process, sample_of
from crdts.testing.scripts.stage import CommandFor, Stage
from crdts.testing.scripts.subject import Subject
from crdts.testing.steps import draw_command
from crdts.testing.story import Discrepancy

_EFFORT_MAX = 1_000
_SECOND_PROCESS_EFFORT = 100
"""Starting Python takes as long as a smaller check."""

_SAME_CALLS_MAX = 4
_IN_MAP_MAX = 6
_IN_MAP_EVERY = 7
"""Of the scripts, one in seven is also played inside a map."""

_SIMPLIFICATIONS_MAX = 600
"""How many simpler scripts are tried after a failure."""


class _Found(BaseException):
    """Ends the search. Hypothesis would catch an `Exception`, and try to shrink it by drawing again."""

    def __init__(self, script: Script, discrepancy: Discrepancy) -> None:
        self.script = script
        self.discrepancy = discrepancy


def search(subject: Subject, examples: int, calls_max: int, seed: int | None) -> None:
    """Play scripts in proportion to `examples`, and raise the `Discrepancy` of the simplest one found that fails."""
    effort = min(examples, _EFFORT_MAX)
    pool = None
    if isinstance(subject.commands, st.SearchStrategy):
        pool = drawn_pool(subject.commands, min(effort, 16), seed, deletes=subject.can_be_deleted)
    player = _Player(subject, keeps_samples=subject.fits_node and effort >= _SECOND_PROCESS_EFFORT)

    def play_drawn(scripts: Callable[[Plots], Iterable[Script]], data: st.DataObject) -> Iterator[None]:
        # Hypothesis needs the same draws for the same earlier choices, so it also draws the source of chance.
        random = data.draw(st.randoms(use_true_random=True))
        for script in scripts(Plots(subject, None, random, calls_max)):
            player.play(script, random, partial(_drawn, subject, data))
            yield

    try:
        if pool is None:
            run_long_examples(partial(play_drawn, lambda plots: plots.scripts(1)), effort // 2 + 1, seed)
            with suppress(Unsatisfiable):  # the strategy works, but one example cannot hold so many of its commands
                run_long_examples(partial(play_drawn, Plots.large), effort // 16 + 1, seed)
        else:
            random = Random(0 if seed is None and settings().derandomize else seed)
            for script in Plots(subject, pool, random, calls_max).scripts(effort):
                player.play(script, random)
    except _Found as found:
        script, discrepancy = found.script, found.discrepancy
    else:
        if player.samples:
            check_in_second_process(subject.crdt_type, sorted(player.samples, key=lambda each: len(each.operations)))
        return
    discrepancy = _simplest(subject, script, discrepancy, pool.commands if pool else ())
    raise Discrepancy(*discrepancy.args) from discrepancy.__cause__


class _Player:
    """Plays scripts, and does not repeat a check that has passed."""

    def __init__(self, subject: Subject, *, keeps_samples: bool) -> None:
        self.samples: list[Sample] = []
        self._subject = subject
        self._keeps_samples = keeps_samples
        self._checked: set[tuple[str, ...]] = set()

    def play(self, script: Script, random: Random | None = None, command_for: CommandFor | None = None) -> None:
        """Play a script. `random` chooses some of the dearer checks; without it, all are made."""
        subject = self._subject
        in_map = random is None or random.randrange(_IN_MAP_EVERY) == 0
        stage = Stage(subject, script)
        try:
            stage.play(command_for)
            Routes(stage, random).check()
            commands = [call.command for call in stage.played]
            if subject.fits_node and 0 < len(commands) <= _SAME_CALLS_MAX and self._is_new(commands):
                SameCalls(subject, commands).check()
            if in_map and subject.fits_map and len(script) <= _IN_MAP_MAX:
                check_in_map(subject, tuple(stage.played), random)
        except Discrepancy as discrepancy:
            # A failure can come before a call is made. That call has no command yet if it is to be drawn.
            raise _Found(script if command_for is None else tuple(stage.played), discrepancy) from None
        if self._keeps_samples:
            self.samples.append(sample_of(stage))

    def _is_new(self, commands: Sequence[Command]) -> bool:
        count = len(self._checked)
        self._checked.add(tuple(map(str, commands)))
        return len(self._checked) > count


def _drawn(subject: Subject, data: st.DataObject, member: Member) -> Command | None:
    commands: Any = subject.commands
    is_unexpected = subject.depends_on_replica and member.name not in subject.names
    with suppress(*((LookupError, ValueError) if is_unexpected else ())):  # the function may look up the replica's id
        return draw_command(data.draw, commands(member.replica) if subject.depends_on_replica else commands)
    return None


def _simplest(subject: Subject, script: Script, discrepancy: Discrepancy, commands: Sequence[Command]) -> Discrepancy:
    """Return the failure of the simplest script that is found in a limited number of attempts."""
    # After a success, go on at the same place among the changes: the earlier ones have just failed.
    place, has_progressed = 0, False
    for _ in range(_SIMPLIFICATIONS_MAX):
        candidate = next(islice(simpler(script, commands), place, None), None)
        if candidate is None and not has_progressed:
            break
        if candidate is None:
            place, has_progressed = 0, False
        elif (failure := _failure(subject, candidate, discrepancy)) is not None:
            script, discrepancy, has_progressed = candidate, failure, True
        else:
            place += 1
    return discrepancy


def _failure(subject: Subject, script: Script, earlier: Discrepancy) -> Discrepancy | None:
    try:
        _Player(subject, keeps_samples=False).play(script)
    except _Found as found:
        # Without an earlier call, a command can be invalid. The error that it then raises is no fault of the type.
        if not subject.depends_on_replica or type(found.discrepancy.__cause__) is type(earlier.__cause__):
            return found.discrepancy
    return None
