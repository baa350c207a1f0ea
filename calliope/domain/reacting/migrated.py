"""Recognises the copy of an event that a follower gets anyway, so that a migration repeats no mail.

A follower that never gets the original needs the copy: it runs at another site, or reads only the new streams.
"""

from typing import Any

from calliope.events.recorded_event import RecordedEvent

MIGRATED = "migrated"
"""The tag of a copy."""

COPY_OF = "calliope_copy_of"
"""The key in the metadata of a copy. Its value is the journal id and the stream id of the original."""


def is_second_copy(record: RecordedEvent[Any], prefix: str) -> bool:
    """Return whether an event is a copy whose original is in the same journal, and in a stream with a prefix."""
    # The key alone is not enough: a program may pass the metadata of a copy on to a new event.
    match record.metadata.get(COPY_OF) if MIGRATED in record.tags else None:
        case [journal_id, str(stream_id)]:
            return journal_id == record.journal_id and stream_id.startswith(prefix)
    return False
