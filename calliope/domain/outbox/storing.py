"""`Storing`: stores the rows of an outbox in the journal, unless the journal has or had them.

A stream recognises a repeated event id only while it has the event. So if a row was tried before, and events were
archived or deleted since, its event is looked for first. If that cannot decide, the row is refused: storing it could
bring a deleted event back, and dropping it could lose one.

A relay can stand still after these checks, while another one stores the row and its event is removed. Every removal is
first recorded in the ledger, so each append expects the ledger's version from before the rows were read. If that has
changed, the relay checks again, unless another one has begun a batch.

A store without conditions has only the turn, and the relay reports afterwards what it may have repeated. Expecting the
version of the row's stream would not do: a deleted stream has version 0 again, and a busy one would starve the relay.
"""

from collections.abc import Sequence
from typing import Self

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.rows import Row, unpacked
from calliope.domain.outbox.table import Table
from calliope.domain.reacting.leader_election import Turn, TurnLostError
from calliope.errors import ExpectedVersionError, StreamKindError
from calliope.journal import Journal
from calliope.personal.payloads import key_ids_in
from calliope.retention.closed import is_closed
from calliope.retention.ledger import LEDGER_ID
from calliope.retention.stream_ends import last_record, version_of
from calliope.stores.conditions import ConditionalStore, JointAppend
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import NewEvent, Selection

_PAGE_RECORDS = 256


class Storing:
    """Stores the rows of one batch. Create it with `before_reading`.

    Attributes:
        head: the journal's head before the rows were read. Another relay may store them at any later position.
    """

    def __init__(self, journal: Journal, table: Table, turn: Turn, head: int, removals: int, batches: int) -> None:
        self.head = head
        self._journal = journal
        self._table = table
        self._turn = turn
        self._removals = removals  # the version of the ledger; 0: nothing was ever removed, so no stream is closed
        self._number = batches + 1
        self._conditional = journal.store if isinstance(journal.store, ConditionalStore) else None

    @classmethod
    async def before_reading(cls, journal: Journal, table: Table, turn: Turn) -> Self:
        """Note the state of the journal and of the outbox. Read the rows only afterwards."""
        head, removals = await journal.head(), await version_of(journal.store, LEDGER_ID)
        return cls(journal, table, turn, head, removals, (await table.state()).batches)

    async def store(self, row: Row) -> None:
        """Return when the journal has stored the events of a row, now or earlier.

        Args:
            row: the row, as it was before this batch began.

        Raises:
            OutboxError, ValueError: the row is refused, and would be refused again.
            TurnLostError: another relay has taken over.
            JournalError: the journal cannot be used.
        """
        while True:
            try:
                return await self._attempt(row, self._removals)
            except ExpectedVersionError as changed:
                if (await self._table.state()).batches != self._number:
                    raise TurnLostError("another relay has begun a batch, and may have stored this row") from changed
                self._removals = changed.actual

    async def may_have_repeated(self) -> bool:
        """Return whether another relay and a removal may have come between a check of this batch and its append."""
        if self._conditional is not None or await version_of(self._journal.store, LEDGER_ID) == self._removals:
            return False
        return (await self._table.state()).batches != self._number

    async def _attempt(self, row: Row, removals: int) -> None:
        """Check and append a row. Raise `ExpectedVersionError` if the ledger no longer has this version."""
        journal, events = self._journal, unpacked(row.events)
        if row.tried_after is not None and await _has_removed_since(journal, row.tried_after):
            # First look for the event: a removal that the ledger has announced can take it at any moment.
            if await _is_found(journal, row, row.tried_after):
                return
            if await _may_be_removed(journal, row.stream_id, row.tried_after):
                raise OutboxError(
                    "a relay may have stored this row before, and events were archived or deleted since. Save and"
                    " discard the row if its stream has lost events in that way; otherwise retry it"
                )
        is_empty = removals and await journal.store.stream(row.stream_id) is None
        if is_empty and await is_closed(journal.reader, row.stream_id):
            raise OutboxError("the stream is closed. Call `reopen_stream` and retry the row, or save and discard it")
        await _check_keys(journal, events)
        await self._turn.check()
        request = AppendRequest(row.stream_id, "plain", events, journal.now(), event_id=row.event_id)
        try:
            if self._conditional is None:
                await journal.store.append(request)
            else:
                await self._conditional.append_jointly(JointAppend([request], versions={LEDGER_ID: removals}))
        except StreamKindError as error:
            raise OutboxError(
                "the stream is replicated. An outbox feeds only plain streams, because it cannot know which events the"
                " application had observed"
            ) from error


async def _has_removed_since(journal: Journal, position: int) -> bool:
    """Return whether the ledger has recorded a removal after a position."""
    removal = await last_record(journal.store, LEDGER_ID)
    return removal is not None and removal.position > position


async def _may_be_removed(journal: Journal, stream_id: str, after: int) -> bool:
    """Return whether a stream may have lost events with positions after this one."""
    selection, through = Selection(stream_id, kind="plain", skip_removed=True), 0
    while True:
        page = await journal.store.read_all(selection, after=through, limit=1)
        if page.records or page.complete:  # a stream loses its first events first
            return not page.records or page.records[0].position > after
        through = page.through


async def _is_found(journal: Journal, row: Row, after: int) -> bool:
    """Return whether the journal or its archive has the event of a row, after a position."""
    # Only with a prefix does the reader look for a stream that was archived as a whole.
    selection = Selection(row.stream_id, prefix=row.stream_id, kind="plain", skip_removed=True)
    while True:
        page = await journal.reader.read_all(selection, after=after, limit=_PAGE_RECORDS)
        if any(record.attributes.event_id == row.event_id for record in page.records):
            return True
        if page.complete:
            return False
        after = page.through


async def _check_keys(journal: Journal, events: Sequence[NewEvent]) -> None:
    """Refuse personal data that the journal could neither read nor forget. A destroyed key is a known one."""
    key_ids = {key_id for each in events for key_id in key_ids_in(each.payload)}
    if key_ids and (journal.keyring is None or len(await journal.keyring.find(key_ids)) < len(key_ids)):
        raise OutboxError("the journal lacks the keys of its personal data: give the journal the keys of the outbox")
