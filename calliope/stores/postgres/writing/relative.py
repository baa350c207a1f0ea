"""`RelativeBatch`: appends that one round trip writes, wherever the journal and their streams end by then.

The rows are staged as if the journal and each stream were empty. Two statements travel together, as one transaction.
The first takes the journal's lock. The second begins after that wait, and so sees all earlier commits (READ COMMITTED).
It finds the streams, checks the batch, adds the journal's head to each position and the stream's version to each
sequence number, and writes. It needs no routine in the server, and no right beyond those of the usual way.

The invariants, each with the failure that it prevents:

1. The server writes the whole batch or nothing. It *declines* if a version is not as expected, an event id is known,
   or an id has a replicated stream. So the rules for rejected and repeated requests exist once, in Python.
2. The server also declines if the tables are not the known ones, or the journal is shorter than it was. Otherwise the
   process would miss a restore, and use outdated numbers of types.
3. The batch is written only if the writer's row exists and has a lower number. A writer that has lost its connection
   takes the journal's lock and reads that row. Unless it has the batch's number, it gets the next one. So a statement
   that arrives late, even after its process has closed the journal, stores nothing twice.
4. The same transaction notes the batch's places in further rows of the table `writer`, as an offer does. So a writer
   that has lost the answer can reply to its callers, even if the events were deleted meanwhile.

One statement would not do: it sees the tables as they were before its wait for the lock. A routine would, but not every
role may create one, and `pg_restore --clean` of an older dump fails beside it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple, Self

from calliope.errors import ExpectedVersionError
from calliope.limits import POSITION_MAX
from calliope.stores.lanes.commit_lane import Pending
from calliope.stores.postgres.client.arrays import Column, bigints, columns_of, joined, texts
from calliope.stores.postgres.client.exchange import Parameter
from calliope.stores.postgres.client.rows import Connection
from calliope.stores.postgres.writing.batches import Request, Requests, server_can_write
from calliope.stores.postgres.writing.checksums import checksum_flips
from calliope.stores.postgres.writing.relative_statements import ANY_VERSION, lock_statement, write_statement
from calliope.stores.postgres.writing.staged import KEYS, TAGS, event_columns
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import StoredRecord, StoredType
from calliope.stores.rows.event_rows import NEW_LAST_POSITION, NewRow, checksum_seed, rows_of
from calliope.stores.rows.placing import placed

RELATIVE_ROWS_MAX = 16
"""The server corrects each row while it holds the lock. A larger batch is cheaper in the usual way."""

RELATIVE_BYTES_MAX = 256 * 1024
"""The most payload bytes in a relative batch. If the server declines it, they are sent a second time."""

VOID = "UPDATE writer SET batch = %(number)s::bigint + 1 WHERE writer_id = %(me)s AND batch < %(number)s"
"""Invalidates a relative batch that has not arrived yet. Execute it while holding the journal's lock."""


class Answer(NamedTuple):
    """The journal as the server has found it, before it wrote or refused a batch.

    Attributes:
        records: the new records; none if each request was rejected.
        head: the highest position.
        stream_count: the highest stream number.
        numbers: the number of each stream of these records.
        marks: the marks of the events up to `head`, as `NewMarks.note` takes them; None if they were not read.
    """

    records: list[StoredRecord]
    head: int
    stream_count: int
    numbers: dict[str, int]
    marks: Sequence[int] | None


@dataclass(slots=True)
class _Stream:
    """A stream of the batch: its place among them from 1 on, its staged events, and the version before them."""

    place: int
    event_count: int = 0
    expected: int = ANY_VERSION


class RelativeBatch:
    """A batch whose places the server assigns. Make it with `RelativeBatch.of`.

    Attributes:
        number: the writer's number of the batch. The next number means "void", so the writer must skip it.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self._requests: list[tuple[Pending[Request, object], AppendRequest]] = []
        self._streams: dict[str, _Stream] = {}
        self._event_count = self._byte_count = 0
        self._rows: list[NewRow] = []
        self._keys: dict[tuple[int, str], tuple[int, str, int, int]] = {}
        self._tags: list[tuple[str, int]] = []

    @classmethod
    def of(cls, batch: Requests, number: int, journal_id: str, types: Mapping[StoredType, int]) -> Self | None:
        """Return a batch in this form, or None if it needs the usual way.

        Args:
            batch: the requests.
            number: the number of the batch.
            journal_id: the id of the journal.
            types: the numbers of stored types. A new type needs the usual way.
        """
        if not 0 < len(batch) <= RELATIVE_ROWS_MAX:
            return None
        relative = cls(number)
        for pending in batch:
            request = pending.request
            if type(request) is not AppendRequest or not server_can_write(request, journal_id, types):
                return None
            relative._requests.append((pending, request))
            if not relative._stage(request, types):
                return None
        return relative

    @property
    def place_count(self) -> int:
        """How many numbers say where the batch was written: the head before it, and the version of each stream."""
        return 1 + len(self._streams)

    def write(
        self, connection: Connection, writer_id: str, known_head: int, marked: int, channel: str, queued: str
    ) -> Answer | None:
        """Write and commit the batch, or nothing. Set each reply or error; return None if the usual way must follow.

        Args:
            connection: has no open transaction.
            writer_id: the id of the writer.
            known_head: the highest position that the writer knows.
            marked: the position after which marks are wanted.
            channel: the channel on which listeners are notified.
            queued: the condition that waits for the writer's turn; see `lock.py`.
        """
        parameters: list[Parameter] = [writer_id, self.number, connection.table, known_head, marked, channel]
        parameters += self._event_count, texts(list(self._streams))
        parameters.append(bigints([stream.expected for stream in self._streams.values()]))
        parameters.append(joined([_flips(len(attributes) + len(payload)) for *_, attributes, payload, _ in self._rows]))
        parameters += event_columns(self._rows)
        for table, rows in ((KEYS, list(self._keys.values())), (TAGS, self._tags)):
            if rows:
                parameters += columns_of(rows, table[1:])
        statement = write_statement(has_keys=bool(self._keys), has_tags=bool(self._tags))
        row = connection.commit_in_one_exchange((lock_statement(queued), ()), (statement, parameters))
        assert row is not None
        is_written, head, stream_count, numbers, versions, marks, _ = row
        if is_written:
            records = self.answer([head, *versions])
            return Answer(records, head, stream_count, dict(zip(self._streams, numbers, strict=True)), marks)
        if head is not None and self._reject_all(versions):
            return Answer([], head, stream_count, {}, marks)
        return None

    def answer(self, places: Sequence[int]) -> list[StoredRecord]:
        """Set the reply of each request, because the batch was written at these places. Return all records."""
        head, versions = places[0], dict(zip(self._streams, places[1:], strict=True))
        records: list[StoredRecord] = []
        for pending, request in self._requests:
            reply = placed(request, head + len(records), versions[request.stream_id])
            versions[request.stream_id] += len(reply)
            pending.reply, pending.error = reply, None
            records += reply
        return records

    def _reject_all(self, versions: Sequence[int]) -> bool:
        """Reject the requests if each expects another version. So a lone conflict waits for the lock only once."""
        errors = []
        for _, request in self._requests:
            version = versions[self._streams[request.stream_id].place - 1]
            if request.expected_version is None or request.expected_version == version:
                return False
            errors.append(ExpectedVersionError(request.expected_version, version, request.stream_id))
        for (pending, _), error in zip(self._requests, errors, strict=True):
            pending.reply, pending.error = None, error
        return True

    def _stage(self, request: AppendRequest, types: Mapping[StoredType, int]) -> bool:
        """Return False if the batch becomes too large, or if the request repeats or contradicts an earlier one."""

        def known(stored_type: StoredType) -> tuple[int, int]:
            return types[stored_type], checksum_seed(request.stream_id, stored_type)

        stream = self._streams.setdefault(request.stream_id, _Stream(len(self._streams) + 1))
        if request.expected_version is not None:
            expected = request.expected_version - stream.event_count
            if not 0 <= expected <= POSITION_MAX or stream.expected not in (ANY_VERSION, expected):
                return False
            stream.expected = expected
        if request.event_id is not None:
            if (key := (stream.place, request.event_id)) in self._keys:
                return False
            self._keys[key] = (*key, self._event_count + 1, len(request.events))
        self._byte_count += sum([len(event.payload) for event in request.events])
        if self._byte_count > RELATIVE_BYTES_MAX:
            return False
        for row, tags in rows_of(placed(request, self._event_count, stream.event_count), stream.place, known):
            if len(self._rows) == RELATIVE_ROWS_MAX:
                return False
            self._rows.append(row)
            self._tags += [(tag, row[NEW_LAST_POSITION]) for tag in tags]
        self._event_count += len(request.events)
        stream.event_count += len(request.events)
        return True


@lru_cache(256)
def _flips(length: int) -> Column:
    return bigints(checksum_flips(length))
