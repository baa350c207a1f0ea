"""A script: which writer makes which call, and what it has seen by then. Also how to simplify one that fails."""

from collections.abc import Iterator, Sequence
from itertools import combinations
from string import ascii_lowercase
from typing import NamedTuple

from crdts.testing.command import Command

DELETE = Command("clear")
"""The call with which a node deletes a key. This very object marks a `clear` that is not from the author's commands."""

UNDRAWN = Command("")
"""Stands for a command that is drawn when the script is played, because it depends on the replica."""

SAME_COMMAND = Command("", ("same command",))
"""Like `UNDRAWN`, but if possible the command of the previous call."""

SAME_METHOD = Command("", ("same method",))
"""Like `UNDRAWN`, but if possible with the first method of the script that is not `clear`."""

NEW_LOG = "a~2"
"""The id under which the node `a` writes after a restore."""

TIMES = (*(1_800_000_000.0 + seconds for seconds in (0, 0.5, 2, 100, 100_000)), None)
"""What clocks show. There are few times, so that calls are often simultaneous. One writer may not know the time."""


class Call(NamedTuple):
    """One call of a script.

    Attributes:
        writer: the replica that makes it.
        command: the method and its arguments.
        hears: the writers from which it first gets everything that they have seen.
        time: what its clock shows; None if the time is not known.
        merges: whether it gets their states instead of their operations.
        restarts: whether it restarts from its bytes before the call.
        tidies: whether all writers first get all operations, and another writer then calls `tidy`.
        is_outdated: whether the call changes a copy from before the writer's previous call, which the writer adopts.
    """

    writer: str
    command: Command
    hears: tuple[str, ...] = ()
    time: float | None = None
    merges: bool = False
    restarts: bool = False
    tidies: bool = False
    is_outdated: bool = False


type Script = tuple[Call, ...]


def simpler(script: Script, commands: Sequence[Command]) -> Iterator[Script]:
    """Yield scripts that are simpler by one change, the largest changes first.

    Args:
        script: the script to simplify.
        commands: commands that may replace others, the simplest first.
    """
    size = len(script) // 2
    while size:
        yield from (script[:start] + script[start + size :] for start in range(0, len(script), size))
        size //= 2
    yield from _with_simpler_writers(script)
    if any(call.time for call in script):
        yield tuple(call._replace(time=None) for call in script)
    for place, call in enumerate(script):
        for plain in _plainer(call):
            yield (*script[:place], plain, *script[place + 1 :])
    yield from _with_simpler_commands(script, commands)


def _plainer(call: Call) -> Iterator[Call]:
    for field in ("is_outdated", "tidies", "restarts", "merges", "time", "hears"):
        if getattr(call, field):
            yield call._replace(**{field: Call._field_defaults[field]})


def _with_simpler_writers(script: Script) -> Iterator[Script]:
    """Name the writers in the order of their first calls, or let one writer make the calls of two."""
    writers = list(dict.fromkeys(call.writer for call in script))
    in_order = dict(zip(writers, ascii_lowercase, strict=False))
    for names in (in_order, *({later: earlier} for earlier, later in combinations(writers, 2))):
        renamed = tuple(_renamed(call, names) for call in script)
        if [call.writer for call in renamed] != [call.writer for call in script]:
            yield renamed


def _renamed(call: Call, names: dict[str, str]) -> Call:
    hears = tuple(names.get(other, other) for other in call.hears)
    return call._replace(writer=names.get(call.writer, call.writer), hears=hears)


def _with_simpler_commands(script: Script, commands: Sequence[Command]) -> Iterator[Script]:
    """Replace all uses of one command at once, because a fault often needs the same command twice."""
    for text, old in {str(call.command): call.command for call in script}.items():
        for new in [each for each in commands if each.method == old.method][:3]:
            if complexity(new) < complexity(old):
                yield tuple(call._replace(command=new) if str(call.command) == text else call for call in script)


def complexity(command: Command) -> tuple[int, str]:
    """Return a key that sorts short commands first."""
    text = str(command)
    return len(text), text
