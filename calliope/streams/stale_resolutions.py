"""The warning for a resolution of an old conflict that overwrites a later edit.

A resolver that follows its stream reads all old conflicts again after a restart. Without `expected_version` it resolves
them again. Refusing that write would break correct programs, so it is stored, and then compared with the events between
the conflict and the resolution. These resolutions are correct, and stay silent:

* The later event was stored while the caller was choosing. It may be about another field, or the last edit may win.
* The caller has read the later event and left it out of its `ConcurrentVersions`, because it is about another field.
  If the caller reads through another handle, that may be true of every event.
* The last event has the same data as the resolution, so nothing is lost.

So there are two signs of a mistake: the handle's query has not yet reached an event that was stored before it began, or
the same resolution is already stored.
"""

import logging
from collections.abc import Sequence
from typing import Any

from calliope.events.recorded_event import RecordedEvent
from crdts import VersionVector

Record = RecordedEvent[Any]

_logger = logging.getLogger("calliope.replication")


def overwritten_edit(
    conflict: Sequence[Record], resolution: Record, between: Sequence[Record], read: VersionVector, queried_at: int
) -> Record | None:
    """Return the last edit after a conflict, if the conflict was already settled and a resolution undoes that edit.

    Args:
        conflict: the concurrent events that the caller has resolved.
        resolution: the stored resolution.
        between: the events of the stream after the conflict and before the resolution.
        read: what the handle had observed before it wrote the resolution.
        queried_at: the last position of the journal when the handle began its last query; 0 if it has made none.
    """
    later = [record for record in between if all(record.version.descends(each.version) for each in conflict)]
    if not later or later[-1].data == resolution.data:
        return None
    classes = {type(record.data) for record in (*conflict, resolution)}
    for record in later:
        was_stored = record.position <= queried_at
        is_unread = was_stored and not read.descends(record.version) and type(record.data) in classes
        # An equal event that is concurrent to the resolution, and came after the query, is a race of two resolvers.
        is_repeated = record.data == resolution.data and (was_stored or resolution.version.descends(record.version))
        if is_unread or is_repeated:
            return later[-1]
    return None


def warn_of_overwritten(edit: Record, resolution: Record) -> None:
    """Log that a resolution has overwritten an edit."""
    _logger.warning(
        "event %d of stream %r resolves a conflict that was already settled, and so overwrites the later event %d of"
        " replica %r. Write that edit again. To prevent this, pass the sequence_number of the last record that was read"
        " as expected_version to resolve. This is logged once for each handle",
        resolution.sequence_number,
        resolution.stream_id,
        edit.sequence_number,
        edit.replica_id,
    )
