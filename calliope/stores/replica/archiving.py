"""`ArchivedLog`: which entries of replicated events a node has moved to its archive; see `Store.remove_event_entries`.

Such an event is stored twice, as a row and in a log entry, and the two are removed separately. The vector, the floor
and the versions of a stream's writers do not change: the replica still holds the events, in its archive.
"""

from collections.abc import Mapping

import msgspec

from calliope.errors import CorruptRecordError
from calliope.stores.replica.log_batch import LogBatch, LogWrite

ARCHIVED_FACT = "archived"
"""The name of the fact that contains an `ArchivedLog`, in msgpack."""


class ArchivedLog(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The entries of events that have left a journal's log.

    Attributes:
        archive_id: the archive that has them.
        through: they are all entries of events up to this log position.
        numbers: the number of the last one in each log.
        position: archiving an event up to this position of the journal moves no further entries.
    """

    archive_id: str = ""
    through: int = 0
    numbers: dict[str, int] = {}
    position: int = 0


def archived_log(facts: Mapping[str, bytes]) -> ArchivedLog:
    """Return which entries a journal has archived, according to its facts.

    Raises:
        CorruptRecordError: the fact is damaged.
    """
    if ARCHIVED_FACT not in facts:
        return ArchivedLog()
    try:
        return msgspec.msgpack.decode(facts[ARCHIVED_FACT], type=ArchivedLog)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptRecordError(None, f"the record of archived log entries cannot be decoded: {error}") from error


def entry_removal(after: int, archived: ArchivedLog) -> LogWrite:
    """Return the request that implements `remove_event_entries` in a database."""

    def write(log: LogBatch) -> None:
        log.archived.append((after, archived.through))
        log.remember(ARCHIVED_FACT, msgspec.msgpack.encode(archived))

    return LogWrite(write)
