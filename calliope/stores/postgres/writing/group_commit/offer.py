"""`Offer`: a batch in the form in which the server can check and write it, and the replies to its callers.

An offer is a list of *steps*, in the order in which `stage_plain` and `JointStaging` would check and stage the same
requests. A step checks something, writes one row, or does both. Bytes travel beside the steps, three for each row.

A step has the checksum for a made-up place, and what the lowest bits of its position and of its sequence number flip
(`checksums.py`). The server derives the other bits, and corrects the checksum.
"""

from collections.abc import Mapping, Sequence
from typing import Self

import msgspec

from calliope.stores.conditions import JointAppend
from calliope.stores.postgres.writing.batches import Requests, server_can_write
from calliope.stores.postgres.writing.checksums import NUMBER_BITS, checksum_flips
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import StoredRecord, StoredType
from calliope.stores.rows.event_rows import checksum_seed, rows_of
from calliope.stores.rows.placing import placed

OFFER_ROWS_MAX = 16
"""The server writes an offer row by row. A larger batch is cheaper in the usual way, and fills a commit by itself."""

OFFER_BYTES_MAX = 256 * 1024
"""The most payload bytes in an offer. They are stored twice, and the other workers of the commit wait for that."""


class _Step(msgspec.Struct, omit_defaults=True, gc=False):
    """What `calliope_write_offer_1` reads.

    Attributes:
        after: decline if the journal ends before this position.
        unless: decline if each of these tags has an event after `after`.
        stream: the stream of this step and of the following ones. Decline if it is not plain.
        expected: decline if the stream has another version.
        event_id: the id of the part that begins here. Decline if the stream has it.
        events: the number of events of that part.
        count: the number of events in the row; None if the step only checks.
        type: the number of their type; None if they have several.
        time: their timestamp.
        blob: where the row's list of types, attributes and payload are among the bytes, from 1 on.
        tags: the tags of the row, if it has any.
        place: the position and sequence number for which `checksum` is right.
        checksum: see `place`.
        units: what the lowest bit of the position, and that of the sequence number, flip in the checksum.
    """

    after: int | None = None
    unless: list[str] | None = None
    stream: str | None = None
    expected: int | None = None
    event_id: str | None = None
    events: int | None = None
    count: int | None = None
    type: int | None = None
    time: int | None = None
    blob: int | None = None
    tags: Sequence[str] | None = None
    place: int | None = None
    checksum: int | None = None
    units: tuple[int, int] | None = None


class Offer:
    """A batch that the server can write. Make it with `Offer.of`.

    Attributes:
        number: the writer's number of the batch. The next number means "void", so the writer must skip it.
        blobs: the bytes of its rows.
        place_count: how many numbers say where it was written: a position, and a version for each part.
    """

    def __init__(self, batch: Requests, number: int) -> None:
        self.number = number
        self.blobs: list[bytes | None] = []
        self.place_count = 1
        self._batch = batch
        self._steps: list[_Step] = []

    @classmethod
    def of(
        cls, batch: Requests, number: int, journal_id: str, types: Mapping[StoredType, int], setbacks: int
    ) -> Self | None:
        """Return the offer for a batch, or None if the batch needs the usual way.

        Args:
            batch: the requests.
            number: the number of the batch.
            journal_id: the id of the journal.
            types: the numbers of stored types. A new type needs the usual way.
            setbacks: how often the server has lost commits.
        """
        requests = [pending.request for pending in batch]
        if not 0 < len(batch) <= OFFER_ROWS_MAX or not all(_server_can_check(each, setbacks) for each in requests):
            return None
        parts = [part for request in requests for part in _parts_of(request)]
        if len(parts) > OFFER_ROWS_MAX or not all(server_can_write(part, journal_id, types) for part in parts):
            return None
        if sum([len(event.payload) for part in parts for event in part.events]) > OFFER_BYTES_MAX:
            return None
        offer = cls(batch, number)
        for request in requests:
            if isinstance(request, JointAppend):
                offer._add_checks(request)
            for part in _parts_of(request):
                offer._add_rows(part, types)
        return offer if len(offer.blobs) <= 3 * OFFER_ROWS_MAX else None

    @property
    def steps(self) -> str:
        """The steps as JSON."""
        return msgspec.json.encode(self._steps).decode()

    def answer(self, places: Sequence[int]) -> list[StoredRecord]:
        """Set the reply of each request, because the offer was written at these places. Return all records."""
        position, versions = places[0], iter(places[1:])
        records: list[StoredRecord] = []
        for pending in self._batch:
            replies = []
            for part in _parts_of(pending.request):
                replies.append(placed(part, position + len(records), next(versions)))
                records += replies[-1]
            pending.reply, pending.error = replies if isinstance(pending.request, JointAppend) else replies[0], None
        return records

    def _add_checks(self, request: JointAppend) -> None:
        """`listed` needs no step: it matters only if each tag of a selection has a newer event, which declines."""
        self._steps += [_Step(stream=name, expected=version) for name, version in request.versions.items()]
        self._steps += [_Step(after=request.after, unless=sorted(each.tags)) for each in request.unless]
        if not request.unless:
            self._steps.append(_Step(after=request.after))

    def _add_rows(self, part: AppendRequest, types: Mapping[StoredType, int]) -> None:
        def known(stored_type: StoredType) -> tuple[int, int]:
            return types[stored_type], checksum_seed(part.stream_id, stored_type)

        step = _Step(stream=part.stream_id, expected=part.expected_version, event_id=part.event_id)
        step.events = len(part.events)
        for row, tags in rows_of(placed(part, 0, 0), 0, known):
            _, step.place, _, step.count, kind, step.time, attributes, payload, step.checksum = row
            step.type, step.tags = kind if isinstance(kind, int) else None, tags or None
            step.blob, step.units = len(self.blobs) + 1, _units(len(attributes) + len(payload))
            self.blobs += [kind if isinstance(kind, bytes) else None, attributes, payload]
            self._steps.append(step)
            step = _Step()
        self.place_count += 1


def _parts_of(request: object) -> Sequence[AppendRequest]:
    if isinstance(request, JointAppend):
        return request.parts
    return [request] if isinstance(request, AppendRequest) else []


def _server_can_check(request: object, setbacks: int) -> bool:
    """Return whether a request appends events, and the index of tags can prove its condition if it has one."""
    if type(request) is JointAppend:
        has_tags = all(selection.tags for selection in request.unless)
        return has_tags and request.unchecked is None and request.setbacks in (None, setbacks)
    return type(request) is AppendRequest


def _units(length: int) -> tuple[int, int]:
    """Return `_Step.units` for a row with so many bytes in its attributes and payload."""
    flips = checksum_flips(length)
    return flips[0], flips[NUMBER_BITS]
