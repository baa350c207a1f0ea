"""Checks the content of a journal file without the checksums of its pages: tables, indexes, records, log and states."""

from collections.abc import Iterator
from contextlib import closing
from typing import cast

import apsw

from calliope.stores.sqlite.checks.copies import is_older_copy
from calliope.stores.sqlite.checks.damage import DAMAGES_MAX, Damage, guarded
from calliope.stores.sqlite.checks.records import RecordWalk, damaged_indexes, damaged_snapshots
from calliope.stores.sqlite.checks.removals import damaged_removals
from calliope.stores.sqlite.checks.replicas import damaged_log_entries, damaged_states, damaged_versions
from calliope.stores.sqlite.checks.summaries import damaged_summaries, damaged_type_index
from calliope.stores.sqlite.files.high_water_mark import Marked, shortfall
from calliope.stores.sqlite.files.view import SqliteView

_HELD = "SELECT (SELECT coalesce(max(position), 0) FROM event), coalesce((SELECT other_writes FROM meta), 0)"
_HAS_KEYS = "SELECT EXISTS (SELECT 1 FROM crdt_state) OR EXISTS (SELECT 1 FROM log_entry WHERE kind = 'operations')"


class ContentWalk:
    """Checks all content of a journal.

    Args:
        view: the journal at one moment.
        marked: the least that was acknowledged, if known.

    Attributes:
        event_count: the number of events.
        stream_count: the number of streams.
        snapshot_count: the number of snapshots.
        has_keys: whether there are states or operations of CRDT keys.
    """

    def __init__(self, view: SqliteView, marked: Marked | None = None) -> None:
        self._view = view
        self._marked = marked
        self.event_count = 0
        self.stream_count = 0
        self.snapshot_count = 0
        self.has_keys = False

    def damages(self) -> Iterator[Damage]:
        """Yield everything that is damaged or missing, and count the events, streams and snapshots."""
        with closing(self._view.connect()) as connection:
            yield from guarded("database", _integrity(connection))
            walk = RecordWalk(connection)
            yield from guarded("events", walk.damages())
            yield from guarded("mark", _lost(self._marked, connection, self._view))
            yield from guarded("index of streams", damaged_indexes(connection))
            yield from guarded("removed events", damaged_removals(connection))
            yield from guarded("summaries", damaged_summaries(connection))
            yield from guarded("index of types", damaged_type_index(connection))
            yield from guarded("snapshots", damaged_snapshots(connection))
            yield from guarded("log", damaged_log_entries(connection))
            yield from guarded("states", damaged_states(connection))
            yield from guarded("versions", damaged_versions(connection))
            self.event_count = walk.event_count
            self.stream_count = _count(connection, "stream")
            self.snapshot_count = _count(connection, "snapshot")
            self.has_keys = bool(connection.execute(_HAS_KEYS).get)


def _integrity(connection: apsw.Connection) -> Iterator[Damage]:
    """Yield SQLite's findings (https://sqlite.org/pragma.html#pragma_integrity_check), and check the journal id."""
    for (finding,) in connection.execute(f"PRAGMA integrity_check({DAMAGES_MAX})"):
        if finding != "ok":
            yield Damage("database", str(finding))
    if connection.execute("SELECT count(*) FROM meta").get != 1:
        yield Damage("table meta", "the journal's id is missing")


def _lost(marked: Marked | None, connection: apsw.Connection, view: SqliteView) -> Iterator[Damage]:
    """Yield acknowledged data that is missing. The mark of another journal says nothing about this one."""
    journal_id = connection.execute("SELECT journal_id FROM meta").get
    if marked is None or journal_id not in (None, marked.journal_id):
        return
    head, other_writes = cast(tuple[int, int], connection.execute(_HELD).get)
    held = Marked(marked.journal_id, head, other_writes, view.log.frame_count, view.log.salts)
    lacking = shortfall(marked, held)
    if lacking is not None and not is_older_copy(view, marked):
        yield Damage("mark", f"the journal {lacking}")


def _count(connection: apsw.Connection, table: str) -> int:
    return int(connection.execute(f"SELECT count(*) FROM {table}").get)
