"""`JointStaging`: checks and stages the `JointAppend`s of one batch, for SQLite and PostgreSQL, under the lock.

Most conditions have tags, and hold. One statement finds the last position of each tag of the batch, which proves that.
Records are read only for a selection whose tags all have newer events, or that has no tags.

That index misses a record which lacks a declared tag. So the few records that the callers have not checked for this,
because they are new, are checked here, once for each batch.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from calliope.errors import ConditionFailedError, ExpectedVersionError
from calliope.stores.conditions import (
    JointAppend,
    Listed,
    Unchecked,
    UnlistedTypeError,
    beyond_the_end,
    first_match,
    repeated,
)
from calliope.stores.protocol import Page
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.rows.placing import check_may_follow
from calliope.stores.rows.staging import EventRows, EventTables, R, S, Stream, stage_events, written_before

_PAGE_RECORDS = 2_048


@dataclass(slots=True)
class _Checked:
    """The stored records after a position and the first staged ones were checked; those that lacked tags, with them."""

    after: int
    staged_count: int = 0
    completed: list[StoredRecord] = field(default_factory=list)


def tags_asked_by(requests: Iterable[object]) -> list[str]:
    """Return the tags in the conditions of a batch."""
    joint = [request for request in requests if type(request) is JointAppend]
    return list({tag for request in joint for selection in request.unless for tag in selection.tags})


class JointStaging[S: Stream, R: EventRows]:
    """Stages joint appends in one transaction.

    Args:
        tables: the stored streams and events.
        staged: what the transaction will write.
        last_tagged: for each tag of `tags_asked_by`, the last stored position with it; None if there is none.
        read: reads stored records inside the transaction, like `read_all`.
        setbacks: the positions to which the journal went back, as in `Tail.setbacks`.
        newest: the last stored records, without a gap, as far as the writer has them. They save a read.
    """

    def __init__(
        self,
        tables: EventTables[S, R],
        staged: R,
        last_tagged: Mapping[str, int | None],
        read: Callable[[Selection, int, int], Page],
        setbacks: Sequence[int] = (),
        newest: Sequence[StoredRecord] = (),
    ) -> None:
        self._setbacks = setbacks
        self._newest = newest
        self._tables = tables
        self._staged = staged
        self._last_tagged = last_tagged
        self._read = read
        self._staged_by_tag: dict[str, list[StoredRecord]] = {}
        self._indexed = 0
        self._absent: set[str] = set()
        self._checked: dict[frozenset[str], _Checked] = {}
        self._listed_through: dict[Listed, int] = {}

    def stage(self, request: JointAppend) -> list[list[StoredRecord]]:
        """Check all parts and the condition, then stage all parts; see `Store.append_jointly`."""
        tables, staged, parts = self._tables, self._staged, request.parts
        streams = {part.stream_id: tables.stream(part.stream_id, "plain") for part in parts}
        if parts[0].event_id is not None:
            earlier = [written_before(tables, part, streams[part.stream_id], staged) for part in parts]
            if reply := repeated(request, earlier):
                return reply
        for part in parts:
            stream = streams[part.stream_id]
            check_may_follow(part, stream.kind, stream.sequence_number)
        self._index_staged()
        for stream_id, expected in request.versions.items():
            if (version := self._version(stream_id)) != expected:
                raise ExpectedVersionError(expected, version, stream_id)
        self._check_condition(request)
        reply = []
        for part in parts:
            stream = streams[part.stream_id]
            reply.append(records := stage_events(tables, part, stream, staged))
            if part.event_id is not None:
                staged.named[stream.number, part.event_id] = records
        return reply

    def _check_condition(self, request: JointAppend) -> None:
        after = request.after
        if self._setbacks and request.setbacks is not None:
            left = min([after, *self._setbacks[request.setbacks :]])
            if left < after:
                raise ConditionFailedError(left + 1, after, lost=True)
        if after > self._tables.head:
            raise beyond_the_end(after, self._tables.head)
        for selection in request.unless:
            if not self._may_have_tags(selection, after):
                continue
            if position := self._staged_match(selection, after) or self._stored_match(selection, after):
                raise ConditionFailedError(position, after)
            if request.listed:
                self._check_listed(request.listed)
        for record in self._completed(request.unchecked) if request.unchecked else ():
            if record.position > after and any(selection.matches(record) for selection in request.unless):
                raise ConditionFailedError(record.position, after)

    def _may_have_tags(self, selection: Selection, after: int) -> bool:
        for tag in selection.tags:
            if (self._last_tagged[tag] or 0) <= after and tag not in self._staged_by_tag:
                return False
        return True

    def _check_listed(self, listed: Listed) -> None:
        """Raise `UnlistedTypeError` if any record has another type. Requests with equal lists share the work."""
        staged, after = self._staged.records, self._listed_through.get(listed, listed.through)
        stored_through = staged[0].position - 1 if staged else self._tables.head
        for record in chain(self._stored(frozenset(), after, stored_through), staged[max(after - stored_through, 0) :]):
            if not listed.includes(record):
                raise UnlistedTypeError(record)
        self._listed_through[listed] = stored_through + len(staged)

    def _completed(self, unchecked: Unchecked) -> list[StoredRecord]:
        """Return at least those unchecked records that lack declared tags, with these tags."""
        types, staged = unchecked.types, self._staged.records
        if (checked := self._checked.get(types)) is None:
            checked = self._checked[types] = _Checked(staged[0].position - 1 if staged else self._tables.head)
        if unchecked.after < checked.after:
            checked.completed += _lacking(self._stored(types, unchecked.after, checked.after), unchecked)
            checked.after = unchecked.after
        checked.completed += _lacking(staged[checked.staged_count :], unchecked)
        checked.staged_count = len(staged)
        return checked.completed

    def _stored(self, types: frozenset[str], after: int, through: int) -> Iterator[StoredRecord]:
        if self._newest:
            yield from [record for record in self._newest if after < record.position <= through]
            through = min(through, self._newest[0].position - 1)
        while after < through:
            page = self._read(Selection(types=types, skip_removed=True), after, min(through - after, _PAGE_RECORDS))
            yield from [record for record in page.records if record.position <= through]
            after = through if page.complete else page.through

    def _index_staged(self) -> None:
        records = self._staged.records
        for record in records[self._indexed :]:
            self._absent.discard(record.stream_id)
            for tag in record.attributes.tags:
                self._staged_by_tag.setdefault(tag, []).append(record)
        self._indexed = len(records)

    def _version(self, stream_id: str) -> int:
        if stream_id in self._absent:  # a writer remembers only streams that exist, and would ask for each request
            return 0
        stream = self._tables.stream(stream_id, "plain")
        if not stream.number:
            self._absent.add(stream_id)
        return stream.sequence_number if stream.kind == "plain" else 0

    def _staged_match(self, selection: Selection, after: int) -> int:
        candidates: Sequence[StoredRecord] = self._staged.records
        for tag in selection.tags:
            if tag not in self._staged_by_tag:
                return 0
            candidates = min(candidates, self._staged_by_tag[tag], key=len)
        for record in candidates:
            if record.position > after and selection.matches(record):
                return record.position
        return 0

    def _stored_match(self, selection: Selection, after: int) -> int:
        for tag in selection.tags:
            if (self._last_tagged[tag] or 0) <= after:
                return 0
        return first_match(self._read, selection, after)


def _lacking(records: Iterable[StoredRecord], unchecked: Unchecked) -> list[StoredRecord]:
    types, completed = unchecked.types, unchecked.completed
    return [tagged for record in records if record.type.name in types and (tagged := completed(record)) is not record]
