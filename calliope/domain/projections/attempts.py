"""How the transaction of a batch can end, and which records the next attempt takes. Nothing here waits or does I/O.

A *lot* is the records of one transaction. At first it is the whole batch. `Batches` gets a `LotOutcome` for each lot:

    outcome             the next lot                                  counts as an attempt of a record
    Committed           the records that are left                     no
    ReplayedTooEarly    the same, with a shorter replay               no
    Outage              the same; half of it if it may be too long    no
    RecordFailed        the records before that one; then it alone    yes
    TransactionFailed   half of it                                    no
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter

from calliope.domain.projections.errors import ProjectionError
from calliope.domain.projections.selection import Record

_position_of = attrgetter("position")


class RefusedEventError(ProjectionError):
    """The view would be wrong with an event. Another attempt cannot help, and the text has no data of the event."""


@dataclass(frozen=True)
class Replay:
    """The replay of one stream.

    Attributes:
        first: the position of its first concurrent record in the lot. From there on, records are left to the replay.
        last: its last concurrent record in the lot, at which the replay happens.
        events: the events to handle there.
        through: the position up to which they include the stream. In an early replay, it is after that of `last`.
    """

    first: int
    last: Record
    events: Sequence[Record]
    through: int


class Committed:
    """This worker or a faster one has committed. After a stop, the commit may include only a part of the lot."""


@dataclass(frozen=True)
class ReplayedTooEarly:
    """A handler has failed on an event that an early replay has handled before its own position."""

    event: Record


@dataclass(frozen=True)
class Outage:
    """A service is unavailable. With `may_be_too_long`, a time limit of the database may be the reason."""

    error: Exception
    may_be_too_long: bool


@dataclass(frozen=True)
class RecordFailed:
    """A handler has failed, or a transaction that had only one record.

    Attributes:
        error: the reason.
        record: the record at whose position it failed.
        event: the event whose handler failed; None if `clear` or the transaction failed.
        replay: the replay that happens at this record, if any.
    """

    error: Exception
    record: Record
    event: Record | None
    replay: Replay | None


class TransactionFailed:
    """A transaction has failed outside the handlers, for example at its commit. Any of its records may be the cause."""


LotOutcome = Committed | ReplayedTooEarly | Outage | RecordFailed | TransactionFailed


@dataclass(frozen=True)
class Blame:
    """A record at whose position a handler fails, the handled event, the error, and the number of failures.

    `is_replay` tells whether the last failure was within the replay at that record. Without failures, the record is
    only suspected: the replay at a later record has failed.
    """

    record: Record
    event: Record
    error: Exception
    failures: int
    is_replay: bool = False


class Backlog:
    """The records of a batch that the view still lacks, and what the failed attempts have shown.

    Args:
        records: the batch.
        offset: the position up to which the view includes the journal.

    Attributes:
        records: the records after the offset.
        blame: the record that answers for the last `RecordFailed`. It has no effect once the offset has passed it.
        given_up: the ids of the streams whose replay is not tried again in this batch.
    """

    def __init__(self, records: Sequence[Record], offset: int) -> None:
        self.records = records[bisect_right(records, offset, key=_position_of) :]
        self.blame: Blame | None = None
        self.given_up: set[str] = set()
        self._lot_size_max: int | None = None

    def drop_through(self, offset: int) -> None:
        """Drop the records that the view includes now."""
        self.records = self.records[bisect_right(self.records, offset, key=_position_of) :]

    def next_lot(self) -> Sequence[Record]:
        """Return the records for the next transaction. At least one record must be left."""
        lot = self.records
        if self.blame is not None and self.blame.record.position >= lot[0].position:
            # The records before the blamed one commit first. Otherwise each of its failures would roll them back, and
            # the projection would be parked without them.
            ahead = [each is self.blame.record for each in lot].index(True)
            lot = lot[: ahead or 1]
        return lot[: self._lot_size_max]

    def halve(self, lot: Sequence[Record]) -> None:
        """Limit all further lots of this batch to half of a failed one."""
        self._lot_size_max = max(1, len(lot) // 2)

    def note_failure(self, failure: RecordFailed) -> None:
        """Blame a record for a failure, so that it is tried alone."""
        record, replay, event = failure.record, failure.replay, failure.event or failure.record
        if replay is not None:
            # A replay covers many records. Its failure belongs to the first of them whose own replay has the failing
            # event. Otherwise the record at which a projection is parked would depend on the size of its batch.
            earliest = replay.first if failure.event is None else max(replay.first, event.position)
            in_stream = (each for each in self.records if each.stream_id == record.stream_id)
            first = next((each for each in in_stream if each.position >= earliest), record)
            if first.position < record.position:
                self.blame = Blame(first, event, failure.error, failures=0)
                return
        earlier = self.blame.failures if self.blame is not None and self.blame.record is record else 0
        self.blame = Blame(record, event, failure.error, earlier + 1, is_replay=replay is not None)
