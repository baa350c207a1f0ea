"""`GroupCommit`: lets the batches of many processes share one commit, and holds the lock across no round trip.

A process that has seen others write does not take the journal's lock itself. With one statement it puts its batch into
a table as an *offer*, and joins the queue for the lock. The session whose turn it is writes all waiting offers, and
commits once. The other sessions then find that their work is done (flat combining; Hendler et al., SPAA 2010). For
readers, and for processes without group commit, that session is one more writer: the stored rows are the same.

    make ──► written ───────────────────────────────► acknowledge
      └────► any other answer, or none ──► settle ──► written ──► acknowledge
                                              └─────► void ─────► the usual way, with a new number

The invariants, each with the failure that it prevents:

1. The server only accepts or declines an offer as a whole. It declines if a check might fail, or on any error of that
   offer. So the rules for rejected and repeated requests exist once, in Python, and no worker gets another's error.
2. The writer's row in the table `writer` decides an offer. An offer is written only if that row exists and has a lower
   number; the same transaction gives the row the offer's number, and notes the offer's places in further rows. So
   a statement that arrives late, even after its process has closed the journal, stores nothing twice. And the outcome
   can be found after the events were deleted. The table of offers only carries data, and may lose or keep rows.
   Only a commit in the usual way adds the row, and each connection makes one before its first offer.
3. After any answer but success, the process *settles*: unless its row has the offer's number, the row gets the next
   number, which makes the offer void wherever it is. Until that has succeeded, the outcome is unknown. An error proves
   nothing, because another session can write the offer after the statement that made it has failed.
4. A session takes only offers of its own role and durability, so each write has the rights and the sync that its own
   commit would have. It takes none that is older than its own: it would read all dead rows that a long transaction
   keeps, and revive the offers in a restored dump.
5. With a synchronous standby, a process acknowledges only after a commit of its own session. The wait of another
   session for the standby may have been cancelled or ended, and nothing shows that.
6. The end of the statement commits the offers, and not a COMMIT in the procedure. There, `statement_timeout` could end
   the wait for the standby.
7. An offer is written only to the server and the tables that its process knows, and only if the journal is no shorter
   than it was. Otherwise the process would miss a failover or a restore, and use outdated numbers of types.

Other designs were tried. If the server assigns positions without combining, each commit still holds the lock for its
sync. Releasing the lock before the sync shows readers events that a crash can take back. A sequence leaves gaps.
"""

import logging
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any, NamedTuple

import psycopg
from psycopg.sql import SQL, Identifier

from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.arrays import byte_strings
from calliope.stores.postgres.client.errors import is_about_content, is_lost
from calliope.stores.postgres.client.outages import says_outage
from calliope.stores.postgres.client.rows import Connection, fetched
from calliope.stores.postgres.writing.batches import Requests
from calliope.stores.postgres.writing.group_commit.definitions import PROCEDURE, TABLE
from calliope.stores.postgres.writing.group_commit.installing import install_or_explain
from calliope.stores.postgres.writing.group_commit.offer import Offer
from calliope.stores.postgres.writing.lock import LockStatements
from calliope.stores.postgres.writing.writer_rows import places_of
from calliope.stores.record import StoredRecord, StoredType

LONELY_COMMITS = 16
"""After so many commits in a row without one of another process, a writer makes no offers: alone, it is faster."""

CHECK_SECONDS = 60.0
"""How often a writer that cannot make offers checks whether an operator has removed the cause."""

_CALL = SQL("CALL {}(%s, %s, %s, %s::bigint::oid, %s, %b::bytea[], %s, %s, %s, %s, %s, %s, %s, NULL, NULL)")

# It needs no routine, because a restore may have removed them. A void need not be durable: a crash or a failover that
# loses it also empties the table of offers, and ends the connection of a late statement (or see invariant 7).
# It never adds the row. It may itself arrive after the close, and a row with its old number would revive later offers.
_SETTLE = (
    "UPDATE writer SET committed = now(),"
    " batch = CASE WHEN batch < %(number)s THEN %(number)s::bigint + 1 ELSE batch END"
    " WHERE writer_id = %(me)s AND {declared} RETURNING batch = %(number)s,"
    " CASE WHEN batch <> %(number)s THEN set_config('synchronous_commit', 'off', true) END"
)
_DELETE_LEFT_OFFERS = (
    f"DELETE FROM {TABLE} WHERE (made, writer_id) IN (SELECT made, writer_id FROM {TABLE}"
    " WHERE writer_id = %s OR made < now() - interval '1 minute' FOR UPDATE SKIP LOCKED)"
)

_logger = logging.getLogger(__name__)


class OfferOutcome(NamedTuple):
    """What has become of an offer.

    Attributes:
        records: its committed records; none if it is void.
        marks: the marks of the events before these, as `NewMarks.note` takes them; None if they were not read.
        error: the error of the statement that made a void offer.
    """

    records: list[StoredRecord]
    marks: Sequence[int] | None = None
    error: psycopg.Error | None = None


class GroupCommit:
    """Decides when one writer makes offers, and finds their outcomes. Only the commit lane's thread uses it.

    Args:
        address: the address of the journal.
        writer_id: the id of the writer.
        connection: the first connection. It adds the table and the routines if it may.
    """

    def __init__(self, address: PostgresAddress, writer_id: str, connection: Connection) -> None:
        self._shown, self._channel, self._writer_id = address.shown, address.channel, writer_id
        # Behind a pooler, this statement has no search path yet.
        self._call = _CALL.format(Identifier(address.schema.replace("%", "%%"), PROCEDURE)).as_bytes(connection)
        self._types: Mapping[StoredType, int] = {}
        self._lonely_commits = LONELY_COMMITS
        self._problem = ""
        self._check_at = -inf
        self._has_failed = self._has_offered = self._has_warned = False
        self._check(connection)

    def note_connection(self) -> None:
        """Forget what a failover or a restore may have changed."""
        self._types, self._check_at = {}, -inf

    def note_commit(self, types: Mapping[StoredType, int], *, others_wrote: bool) -> None:
        """Note a commit of this writer, and the numbers of the types that are stored now."""
        self._lonely_commits = 0 if others_wrote else self._lonely_commits + 1
        if len(types) > len(self._types):  # a copy, because the writer forgets its types whenever it leaves the queue
            self._types = dict(types)

    def note_others(self) -> None:
        """Note that another process has written since the last commit."""
        self._lonely_commits = 0

    def prepare(self, connection: Connection) -> None:
        """Find out whether this writer can make offers, if that is due. Warn once if it cannot."""
        if time.monotonic() >= self._check_at:
            self._check(connection)
        if self._problem and not self._has_warned:
            self._has_warned = True
            _logger.warning(
                "%s: this process writes without group commit, because %s. It tries again each minute",
                self._shown,
                self._problem,
            )

    def offer_of(self, batch: Requests, number: int, journal_id: str, setbacks: int) -> Offer | None:
        """Return a batch as an offer, if other processes write too and the server can check it."""
        if self._problem or self._lonely_commits >= LONELY_COMMITS:
            return None
        return Offer.of(batch, number, journal_id, self._types, setbacks)

    def commit(
        self, connection: Connection, offer: Offer, locking: LockStatements, head: int, marked: int
    ) -> OfferOutcome:
        """Make an offer, and find its outcome. After an error the outcome is unknown, so call `settle` later.

        Args:
            connection: has no open transaction.
            offer: the offer.
            locking: how to wait for the lock.
            head: the highest position that this writer knows.
            marked: the position after which marks are wanted.
        """
        self._has_offered = True
        known = self._writer_id, offer.number, head, connection.table
        content = offer.steps, byte_strings(offer.blobs), offer.place_count
        statements = *connection.pooled_settings, locking.queue, f"SELECT {locking.declared}"
        try:
            # A plain cursor, because behind a pooler ours would begin a transaction, and a procedure cannot end that.
            cursor = psycopg.Cursor[Any](connection)
            cursor.execute(self._call, (*known, *content, self._channel, *statements, marked), binary=True)
        except psycopg.Error as error:
            if is_lost(error) or connection.broken:
                raise
            self._note_failure(error)
            return self.settle(connection, offer, locking)._replace(error=error)
        self._has_failed = False
        ((places, marks),) = cursor.fetchall()
        if places is None:
            return self.settle(connection, offer, locking)
        return OfferOutcome(offer.answer(places), marks)

    def settle(self, connection: Connection, offer: Offer, locking: LockStatements) -> OfferOutcome:
        """Return the records of an offer, or make it void."""
        asked = {"me": self._writer_id, "number": offer.number}
        rows = fetched(connection, _SETTLE.format(declared=locking.declared), asked)
        if not any(is_written for is_written, _ in rows):
            return OfferOutcome([])
        # A second statement, because the first one does not see the rows of a commit for which it has waited.
        return OfferOutcome(offer.answer(places_of(connection, self._writer_id, offer.place_count)))

    def close(self, connection: Connection) -> None:
        """Delete the offers that this writer has left in the server."""
        if self._has_offered:
            connection.execute(_DELETE_LEFT_OFFERS, (self._writer_id,))

    def _check(self, connection: Connection) -> None:
        """Also delete the offers of failed statements, which no session takes any more."""
        self._problem = install_or_explain(connection)
        self._check_at = time.monotonic() + CHECK_SECONDS if self._problem else inf
        if not self._problem:
            with suppress(psycopg.Error):  # as on a standby; the next check or writer deletes them
                connection.execute(_DELETE_LEFT_OFFERS, (self._writer_id,))

    def _note_failure(self, error: psycopg.Error) -> None:
        """A restore or a revoked right explains one failure, and the next check finds it. Two have another cause."""
        self._check_at = -inf
        if isinstance(error, psycopg.errors.LockNotAvailable):
            return
        self._lonely_commits = LONELY_COMMITS  # first the usual way must work, which knows the outcome of its errors
        if not (says_outage(error) or is_about_content(error)):
            if self._has_failed:
                self._problem = f"the server refuses it ({error.diag.message_primary}); remove that cause"
                self._check_at = time.monotonic() + CHECK_SECONDS
            self._has_failed = True
