"""Shell scripts and HTTP clients keep working: commands, options and routes of each release still exist."""

from tests.architecture.list_commands import offered
from tests.architecture.released import COMMANDS, lines_in


def test_released_options_and_routes_are_still_there():
    released = set(lines_in(COMMANDS))
    assert released
    assert released - offered() == set()
