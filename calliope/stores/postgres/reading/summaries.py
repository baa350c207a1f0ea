"""`PostgresSummaries`: writes and reads the `BlockSummary` of each block of events.

An index on the event table would cost every commit time, and could not order by position what it finds by time or by
prefix. A summary is written after its block is complete, without the journal's lock. Blocks end where rows end. Tags
are not summarised, because they have an index.
"""

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from calliope.stores.postgres.client.rows import Connection, fetched, fetched_value
from calliope.stores.rows.block_summary import BlockSummary, digests, id_ranges, whole_summaries

BLOCK_POSITIONS = 4_096
"""The approximate number of positions in a block."""

SUMMARIES_MIN, SUMMARIES_MAX = 6, 512
"""How many summaries a search fetches at first, and at most."""

_MAY_READ = "SELECT has_table_privilege(to_regclass('event_summary'), 'SELECT')"
_MAY_WRITE = (
    f"{_MAY_READ} AND has_table_privilege(to_regclass('event_summary'), 'INSERT')"
    " AND current_setting('transaction_read_only') = 'off'"
)
_FOLLOWING = "SELECT last, summary FROM event_summary WHERE last > %(position)s ORDER BY last LIMIT %(count)s"
_PRECEDING = "SELECT last, summary FROM event_summary WHERE last < %(position)s ORDER BY last DESC LIMIT %(count)s"
_NEXT_BLOCK = (
    "SELECT done, (SELECT min(position) FROM event WHERE position >= first + %(size)s - 1)"
    " FROM (SELECT coalesce(max(last), 0) AS done FROM event_summary) AS summarised,"
    " LATERAL (SELECT min(position) AS first FROM event WHERE position > done) AS following"
)
_CONTENT = (
    "SELECT earliest, latest, ARRAY(SELECT stream_id FROM stream WHERE id = ANY (streams)), numbers, lists FROM"
    ' (SELECT min("timestamp") AS earliest, max("timestamp") AS latest, array_agg(DISTINCT stream) AS streams,'
    " array_remove(array_agg(DISTINCT type), NULL) AS numbers, array_remove(array_agg(DISTINCT types), NULL) AS lists"
    " FROM event WHERE position > %(after)s AND position <= %(last)s) AS block WHERE earliest IS NOT NULL"
)
_TYPE_NAMES = "SELECT name FROM event_type WHERE id = ANY (%(numbers)s)"
_INSERT = "INSERT INTO event_summary VALUES (%s, %s) ON CONFLICT DO NOTHING"  # another process may be faster

_decode_numbers = msgspec.msgpack.Decoder(list[int]).decode


class PostgresSummaries:
    """The summaries, through one connection. Without the table or the right to use it, there are none."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._may_read = False
        self._due = 0

    def following(self, position: int) -> Iterator[BlockSummary]:
        """Yield the summaries of the positions above one, in order."""
        return self._read(_FOLLOWING, position)

    def preceding(self, position: int) -> Iterator[BlockSummary]:
        """Yield the summaries of a position and of those below it, the newest first."""
        around = next(self.following(position - 1), None)
        if around is not None and around.after < position:
            yield around
        yield from self._read(_PRECEDING, position)

    def write_next(self, head: int) -> bool:
        """Summarise the next block if it is complete; return whether it was. Most calls need no statement.

        Args:
            head: the highest position that this process knows.
        """
        if head < max(self._due, BLOCK_POSITIONS):
            return False
        self._due = head + BLOCK_POSITIONS // 4
        if not fetched_value(self._connection, _MAY_WRITE):
            return False
        ((after, last),) = fetched(self._connection, _NEXT_BLOCK, {"size": BLOCK_POSITIONS})
        if last is None:
            return False
        block = {"after": after, "last": last}
        for earliest, latest, stream_ids, numbers, lists in fetched(self._connection, _CONTENT, block):
            types = self._types(numbers, lists)
            summary = BlockSummary(after, last, earliest, latest, id_ranges(stream_ids), types, None)
            self._connection.execute(_INSERT, (last, summary.encoded()))
        self._due = last + BLOCK_POSITIONS
        return True

    def _types(self, numbers: list[int], lists: list[bytes]) -> bytes | None:
        with suppress(msgspec.DecodeError):  # searches then read the block and report the damage
            asked = {"numbers": list(set(numbers).union(*map(_decode_numbers, lists)))}
            return digests({name for (name,) in fetched(self._connection, _TYPE_NAMES, asked)})
        return None

    def _read(self, statement: str, position: int) -> Iterator[BlockSummary]:
        self._may_read = self._may_read or fetched_value(self._connection, _MAY_READ)
        count = SUMMARIES_MIN
        while self._may_read:
            rows = fetched(self._connection, statement, {"position": position, "count": count})
            yield from whole_summaries([summary for _, summary in rows])
            if len(rows) < count:
                return
            position, _ = rows[-1]
            count = min(4 * count, SUMMARIES_MAX)
