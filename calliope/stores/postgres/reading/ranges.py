"""`SearchRanges`: chooses the positions that the next page of a search reads.

Summaries exclude blocks by type, time and the ranges of their stream ids. They cannot exclude a few streams whose ids
lie among those of many others. So after an empty page, the index of streams or of tags finds the next row.
"""

from dataclasses import replace

from calliope.limits import POSITION_MAX
from calliope.stores.postgres.client.rows import Connection, fetched
from calliope.stores.postgres.reading.summaries import PostgresSummaries
from calliope.stores.record import Selection
from calliope.stores.rows.row_pages import SCAN_POSITIONS_MAX

STREAM_ROWS_MAX = 2_000
"""The index of streams is used if the selected streams have fewer rows than this. It does not order by position."""

_OF_STREAMS = (
    "SELECT count(*), max(position) FILTER (WHERE position <= %(position)s),"
    " min(position - event_count) FILTER (WHERE position > %(position)s) FROM (SELECT own.* FROM stream,"
    " LATERAL (SELECT position, event_count FROM event WHERE stream = id ORDER BY sequence_number LIMIT {0}) AS own"
    " WHERE {1} LIMIT {0}) AS selected"
)
_OF_TAG = (
    "SELECT (SELECT max(position) FROM event_tag WHERE tag = %(tag)s AND position <= %(position)s),"
    " (SELECT position - event_count FROM event_tag JOIN LATERAL (SELECT event_count FROM event"
    " WHERE position = event_tag.position OFFSET 0) AS event ON true"
    " WHERE tag = %(tag)s AND position > %(position)s ORDER BY position LIMIT 1)"
)


class SearchRanges:
    """Each method returns two positions: a range has those above the first, up to the second."""

    def __init__(self, connection: Connection, summaries: PostgresSummaries) -> None:
        self._connection = connection
        self._summaries = summaries

    def following(self, selection: Selection, after: int) -> tuple[int, int]:
        """Return the first range after a position that may contain matching records."""
        if selection.is_everything or _has_only_tags(selection):
            return after, POSITION_MAX
        low = high = after
        for summary in self._summaries.following(after):
            if summary.after > high or summary.may_contain(selection):
                high = summary.last
            elif high > low:
                return low, high
            else:
                low = high = summary.last
            if high - low >= SCAN_POSITIONS_MAX:
                break
        return low, min(low + SCAN_POSITIONS_MAX, POSITION_MAX)

    def preceding(self, selection: Selection, through: int) -> tuple[int, int]:
        """Return the last range up to a position that may contain matching records."""
        if _has_only_tags(selection):
            return 0, through
        low = high = through
        for summary in () if selection.is_everything else self._summaries.preceding(through):
            if summary.last < low or summary.may_contain(selection):
                low = min(low, summary.after)
            elif high > low:
                return low, high
            else:
                low = high = min(low, summary.after)
            if high - low >= SCAN_POSITIONS_MAX:
                break
        return max(high - SCAN_POSITIONS_MAX, 0), high

    def empty_around(self, selection: Selection, position: int, head: int) -> tuple[int, int]:
        """Return a range around the end of a row in which the indexes know of no matching record."""
        asked = {"position": position, "stream_id": selection.stream_id, "prefix": selection.prefix}
        ranges = [fetched(self._connection, _OF_TAG, asked | {"tag": tag})[0] for tag in selection.tags]
        if selection.stream_id is not None or selection.prefix:
            streams = (
                "starts_with(stream_id, %(prefix)s)" if selection.stream_id is None else "stream_id = %(stream_id)s"
            )
            # Not prepared: only a plan for one known prefix uses the index of stream ids.
            statement = _OF_STREAMS.format(STREAM_ROWS_MAX, streams)
            [(row_count, low, high)] = fetched(self._connection, statement, asked, prepare=False)
            if row_count < STREAM_ROWS_MAX:
                ranges.append((low, high))
        lows = [low or 0 for low, _ in ranges]
        highs = [head if high is None else min(high, head) for _, high in ranges]
        return min([position, *lows]), max([position, *highs])


def has_tags_and_more(selection: Selection) -> bool:
    """Return whether a selection has a tag and a further condition, of which either may be the rare one."""
    return len(selection.tags) > 1 or (bool(selection.tags) and not _has_only_tags(selection))


def _has_only_tags(selection: Selection) -> bool:
    return bool(selection.tags) and replace(selection, tags=frozenset()).is_everything
