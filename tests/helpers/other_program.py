"""Stands for another program that uses the file of a journal while this process has the journal open.

Python's `sqlite3` would not do: it is a second copy of SQLite, which sees no locks of the first within one process. It
would cut the index of the log under the journal's threads, and that can end the process with a bus error.
"""

from contextlib import closing

import apsw


def other_program(path):
    """Return a block with a connection that knows nothing of Calliope's file layer."""
    connection = apsw.Connection(str(path))
    connection.set_busy_timeout(60_000)
    return closing(connection)
