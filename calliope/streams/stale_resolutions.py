"""Refuses a resolution that is already stored, if storing it again would undo a later edit.

A resolver reads all old conflicts again after a restart. The store refuses a resolution if the handle has not read the
event that settled the conflict (`StreamVersions.change`). But a handle that has first read the whole stream has
observed that event. A later event that the caller has read is no reason to refuse: it may be about another field. Only
an equal resolution shows that this conflict was settled.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from calliope.errors import EventError, EventsRemovedError
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Source
from calliope.stores.replica.stream_versions import stale_resolution
from crdts import VersionVector

Record = RecordedEvent[Any]


async def check_not_repeated(
    conflict: Sequence[Record], version: VersionVector, chosen: Any, later: Source[Record]
) -> None:
    """Raise `ExpectedVersionError` if an event equal to `chosen` has settled a conflict, and another one has followed.

    Args:
        conflict: the concurrent events.
        version: their merged version.
        chosen: the new resolution.
        later: the records after the conflict.
    """
    settled = edit = None
    with suppress(EventError, EventsRemovedError):  # what cannot be read is no evidence, and must not block the write
        async for record in later.filter(lambda record: record.version.descends(version)):
            if record.data == chosen:
                settled, edit = record, None
            elif settled is not None:
                edit = record
    if settled is not None and edit is not None:
        reason = f"event {settled.sequence_number} is the same resolution, and event {edit.sequence_number} is newer"
        expected = max(each.sequence_number for each in conflict)
        raise stale_resolution(edit.stream_id, expected, edit.sequence_number, reason)
