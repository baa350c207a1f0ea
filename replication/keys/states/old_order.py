"""Operations of earlier releases can come before their causes in a log. Only their journals need this file.

A newcomer of 0.1.0 could change a key while it applied a snapshot. It then logged its operation before entries that
the state already contained, and other replicas received them in that order. So if an old operation has seen a writer
that the key lacks, it waits for that writer.

Old operations see only old logs, and these never forget themselves. Only 0.2.4 forgot them, after it had written the
key `NOTICE` (`old_forgetting.py`). Once that key is here, a missing writer is a forgotten one.
"""

import msgspec

from calliope.stores.replica.log_state import is_node_log
from calliope.stores.versioned import LogEntry, Versioned

OLD = "old"
"""Marks a change of an earlier release in its metadata. It is never in a log, only in changes that were set aside."""


def as_old(change: Versioned) -> Versioned:
    """Return a change with the note that an earlier release wrote it."""
    return msgspec.structs.replace(change, metadata={**change.metadata, OLD: True})


def changes_in(entry: LogEntry) -> list[Versioned]:
    """Return the changes of an entry, marked if they are old. Earlier releases did not chain their entries.

    Raises:
        msgspec.ValidationError, msgspec.DecodeError: the body is malformed.
    """
    if entry.is_chained or not is_node_log(entry.log_id):
        return entry.changes
    return list(map(as_old, entry.changes))
