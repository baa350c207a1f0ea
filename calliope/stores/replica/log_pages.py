"""Makes pages of a log from stored entries: limits their size and stops before damage.

Entries before the damage are returned; the next page then starts with the damage and raises.
"""

from collections.abc import Iterable
from dataclasses import replace

from calliope.errors import CorruptRecordError
from calliope.stores.replica.log_state import LogState
from calliope.stores.replica_store import LogPage
from calliope.stores.versioned import LogEntry
from crdts import VersionVector

LOG_PAGE_ENTRIES_MAX = 4_096
"""The maximum number of entries in a page, however small they are."""


def gathered_page(
    entries: Iterable[tuple[int, LogEntry]], have: VersionVector, *, start: int, end: LogPage, bytes_max: int
) -> LogPage:
    """Return a page of the log; see `ReplicaStore.read_log`.

    Args:
        entries: the entries after `start` that may be missing in `have`, in order. Only as many as needed are read.
        have: the entries that the reader already has.
        start: the reader has everything up to this log position.
        end: the page to return if it reaches the end of `entries`, still without entries.
        bytes_max: the approximate size limit of the page.

    Raises:
        CorruptRecordError: the first entry is damaged.
    """
    page: list[LogEntry] = []
    positions: list[int] = []
    end = replace(end, positions=positions)
    byte_count, through = 0, start
    for position, entry in entries:
        if entry.number > have[entry.log_id]:
            byte_count += len(entry.body)
            if page and (byte_count > bytes_max or len(page) >= LOG_PAGE_ENTRIES_MAX):
                return replace(end, entries=page, through=through)
            if not entry.is_whole:
                _check_first(page, position, entry)
                return replace(end, entries=page, through=through)
            page.append(entry)
            positions.append(position)
        through = position
    return replace(end, entries=page)


def _check_first(page: list[LogEntry], position: int, damaged: LogEntry) -> None:
    if not page:
        raise CorruptRecordError(
            None, f"entry {damaged.number} of log {damaged.log_id!r}, at log position {position}, is damaged"
        )


def logs_of_page(known: LogState, have: VersionVector, after: int) -> tuple[list[str], int]:
    """Return which logs a page can contain: the listed ones, and those with entries after the returned position.

    A SQL store reads only these, and not all ended logs. `known` is a state that the log has reached.
    """
    if known.position - after < len(known.vector) - len(have):  # fewer entries follow than `have` lacks logs
        return [], min(after, known.position)
    return [*known.vector.beyond(have)], known.position
