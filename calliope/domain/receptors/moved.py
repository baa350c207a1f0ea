"""`MovedCommands`: the commands that are left to a receptor which has resumed at another home.

Marks name a parked command by its id, which derives from its event and its index, and carry none of its data. So the
new home must get the command from `react` again. If the code has changed meanwhile, that index may hold another command
or none. The event is then parked. Searching for the command at another index would be a guess: the command found there
may be a finished one of the same type and receiver.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence

from calliope.domain.errors import HomeError
from calliope.domain.reacting.moves.finished import Finished, checked_name
from calliope.domain.reacting.moves.marks import checksum_of
from calliope.domain.receptors.commands import ReceptorCommand
from calliope.event import definition_of

_CHANGED = (
    "an earlier home has parked a command of this event, which this code no longer returns in its place; nothing was"
    " sent. Retry with the earlier code; or call Receptor.retry for the command at that home, and skip this event"
)


class MovedCommands:
    """Compares the commands of events with the work that earlier homes have left.

    Args:
        finished: what these homes have finished.
        commands_at: returns the commands of the event at a position; none if the receptor does not follow it.

    Attributes:
        finished: see above.
    """

    def __init__(self, finished: Finished, commands_at: Callable[[int], Awaitable[Sequence[ReceptorCommand]]]) -> None:
        self.finished = finished
        self._commands_at = commands_at
        # Marks name the event of a command without its stream, so all events with that id list the command.
        self._listed_at = defaultdict[str, list[int]](list)
        for position in self.positions:
            for name in finished.parked_commands(position):
                self._listed_at[name].append(position)

    @property
    def positions(self) -> list[int]:
        """The positions of the events with commands that an earlier home has parked or held."""
        return sorted(each for each in self.finished.open if each > 0 and self.finished.parked_commands(each))

    async def unfinished(self, position: int, commands: Sequence[ReceptorCommand]) -> list[ReceptorCommand]:
        """Return those commands of an event that no earlier home has finished.

        Raises:
            HomeError: a parked command is not among them.
        """
        if parked := self.finished.parked_commands(position):
            missing = set(parked).difference(_names_of(commands))
            for other in sorted({each for name in missing for each in self._listed_at[name]} - {position}):
                missing.difference_update(_names_of(await self._commands_at(other)))
            if missing:
                raise HomeError(_CHANGED)
        return [each for each in commands if not self.finished.includes_command(position, each.command_id)]


def _names_of(commands: Sequence[ReceptorCommand]) -> Iterator[str]:
    """Yield each name that `Finished` may have for these commands. Their classes may have had other stored names."""
    for each in commands:
        yield checked_name(each.command_id, None)
        for type_name in definition_of(type(each.command)).names:
            yield checked_name(each.command_id, checksum_of(type_name, each.to))
