"""`BackwardPage`: the result of `Store.read_backwards`."""

from typing import NamedTuple

from calliope.stores.record import StoredRecord

__all__ = ["BackwardPage"]


class BackwardPage(NamedTuple):
    """A part of a search from the newest record backwards.

    Attributes:
        records: the records, the newest first. Fewer than `limit`, or none, do not mean the end.
        searched: every matching record above this position has now been read. 0 means that the search is complete;
            otherwise it continues with `before=searched + 1`.
    """

    records: list[StoredRecord]
    searched: int
