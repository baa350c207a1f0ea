"""What commands show: lines, lists and progress.

Scripts read standard output, so in a pipe it has only data. Headers, progress and counts appear only on a terminal.

Start reading at `lines.py`.
"""

from replication.commands.output.lines import counted, echo, log_to_terminal, note, safe
from replication.commands.output.listing import Listing, format_option
from replication.commands.output.progress import progress

__all__ = ["Listing", "counted", "echo", "format_option", "log_to_terminal", "note", "progress", "safe"]
