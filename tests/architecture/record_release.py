"""Adds the new names, commands and routes of this commit to the released lists, under the version of the package.

Run `python -m tests.architecture.record_release` on the commit that is released.
"""

from calliope import __version__
from tests.architecture import list_api, list_commands
from tests.architecture.released import API, COMMANDS, add_release

if __name__ == "__main__":
    add_release(API, __version__, list_api.offered())
    add_release(COMMANDS, __version__, list_commands.offered())
