"""`Replays`: chooses the streams of a lot that are replayed because of concurrent events; see `agreed_order.py`."""

import logging
from collections.abc import Awaitable, Callable, Sequence

from calliope.domain.projections.agreed_order import AgreedOrder
from calliope.domain.projections.attempts import (
    Replay,
)
from calliope.domain.projections.errors import ProjectionError
from calliope.domain.projections.patience import Patience
from calliope.domain.projections.reading_ahead import EarlyReplays
from calliope.domain.projections.selection import Record
from calliope.domain.projections.stored_view import StoredView
from calliope.domain.projections.target import AtLeastOnce, can_rebuild
from calliope.domain.reacting.parked import in_words
from calliope.errors import EventsRemovedError, JournalClosedError

_logger = logging.getLogger("calliope.domain.projections.batches")  # programs may have configured this name


class Replays[View]:
    """The replays of one `Batches`, which has the same arguments.

    Attributes:
        early: the replays that a target without transactions has had ahead of their turn.
    """

    def __init__(
        self,
        view: StoredView[View],
        order: AgreedOrder,
        replay: Callable[[Record], Awaitable[Sequence[Record]]],
        patience: Patience,
    ) -> None:
        self._view, self._order, self._replay, self._patience = view, order, replay, patience
        self.early = EarlyReplays(order, replay)

    def is_needed(self, record: Record) -> bool:
        """Return whether a record breaks the agreed order, and no early replay has included it."""
        return self._order.is_broken_by(record) and not self.early.includes(record)

    def up_to_first_conflict(self, lot: Sequence[Record]) -> Sequence[Record]:
        """Shorten a lot, so that no saved offset passes an event that is left to a later replay."""
        return next((lot[: index + 1] for index, record in enumerate(lot) if self.is_needed(record)), lot)

    async def of_lot(self, lot: Sequence[Record], given_up: set[str], until: int) -> dict[str, Replay]:
        """Return the possible replays of the streams that have concurrent events in a lot."""
        concurrent: dict[str, list[Record]] = {}
        for record in filter(self.is_needed, lot):
            concurrent.setdefault(record.stream_id, []).append(record)
        replays, outages = {}, self._patience.outages
        for stream_id, records in concurrent.items():
            if stream_id in given_up:
                continue
            try:
                replays[stream_id] = await self._replay_of(records, until)
            except Exception as error:
                if isinstance(error, JournalClosedError) or outages.is_outage(error):
                    raise
                is_safe = isinstance(error, ProjectionError | EventsRemovedError)  # these quote no event
                await self.give_up(records[0], in_words(error if is_safe else outages.hide(error)), given_up)
        return replays

    async def _replay_of(self, concurrent: Sequence[Record], until: int) -> Replay:
        """Return the replay for the concurrent records that one stream has in a lot."""
        first, last = concurrent[0], concurrent[-1]
        if isinstance(self._view.target, AtLeastOnce):
            return Replay(first.position, last, *await self.early.replay(last, until))
        return Replay(first.position, last, await self._replay(last), last.position)

    async def give_up(self, record: Record, reason: str, given_up: set[str]) -> None:
        """Add the stream of a record to those that are not replayed, and warn."""
        target, stream_id = self._view.target, record.stream_id
        if isinstance(target, AtLeastOnce):
            await target.note_missed_replay(self._view.whole, record.position)
        given_up.add(stream_id)
        result = "the view needs a rebuild" if can_rebuild(target) else "it stays in the order of arrival"
        _logger.warning("projection %r cannot replay stream %r, so %s: %s", self._view.name, stream_id, result, reason)
