"""Which events a new event of a replicated stream follows, and the warning for a writer that has not chosen.

Replicas order events by the sum of their versions. So an event whose writer has read nothing sorts early, although it
was written last. That is right for a decision that a conflict policy must judge, and wrong for a form in which the
last edit wins. Only the application knows which of the two it writes.
"""

import logging
from typing import Any, Literal

from calliope.errors import shortened
from calliope.events.recorded_event import RecordedEvent, common_place
from calliope.stores.replica_store import Appended

Follows = Literal["journal", "observed"]

_logger = logging.getLogger("calliope.replication")


def checked_follows(follows: Follows | None) -> Follows | None:
    """Return the argument `follows`; raise `ValueError` if it is invalid."""
    if follows not in ("journal", "observed", None):
        raise ValueError(f"follows must be 'journal' or 'observed', not {shortened(follows)}")
    return follows


class LostEditWarning:
    """Warns of the first event in a journal that sorts before an event that the journal already held."""

    def __init__(self) -> None:
        self._has_warned = False

    def check(self, appended: Appended) -> None:
        """Look at the result of a write whose handle was not told what its events follow."""
        if self._has_warned or not appended.written or not appended.concurrent:
            return
        written, *held = [RecordedEvent[Any](each, None, "") for each in (appended.records[0], *appended.concurrent)]
        winner = max(held, key=common_place)
        if common_place(winner) > common_place(written):
            self._has_warned = True
            _logger.warning(
                "event %d of stream %r is stored, but aggregates and views put it before event %d of replica %r, which"
                " this journal already held and the handle had not read. If the last edit should win, pass"
                ' follows="journal" to replicated_event_stream and write the edit again. If the event is a decision on'
                ' what the handle has read, pass follows="observed". This is logged once for each journal',
                written.sequence_number,
                written.stream_id,
                winner.sequence_number,
                winner.replica_id,
            )
