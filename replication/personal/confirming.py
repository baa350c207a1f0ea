"""`Confirming`: the task of a node that tells the other replicas when its keys and views have carried out a notice."""

import logging

import anyio

from calliope.domain.projections.erasures.reports import adopt_views
from calliope.domain.reacting.parked import in_words
from calliope.errors import JournalClosedError
from calliope.inspection.erasures import personal_views, views_behind
from calliope.journal import Journal
from calliope.personal.forgetting import in_portions
from calliope.shared_keys.events import NoticesDone
from calliope.shared_keys.shared_keys import SharedKeys

LOOK_AGAIN_SECONDS = 1.0
"""How often the node looks at the key store and at the reports of its views. Neither wakes a reader."""

logger = logging.getLogger("calliope.replication")


class Confirming:
    """Completes the erasures of a node's journal, and confirms notices.

    Attributes:
        error: why the last attempt failed; empty if it succeeded.
    """

    def __init__(self, journal: Journal, shared: SharedKeys, replica_id: str) -> None:
        self.error = ""
        self._journal = journal
        self._erasures = shared.erasures
        self._shared = shared
        self._replica_id = replica_id
        self._overwritten = 0
        self._waiting: set[bytes] = set()
        self._needed = 0

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            try:
                through = await self._step()
                self.error = ""
                with anyio.move_on_after(LOOK_AGAIN_SECONDS):
                    await self._shared.stream.wait(through)
            except JournalClosedError:
                raise
            except Exception as error:  # a program's own key store can raise any error
                if not self.error:
                    logger.error("erasures are not completed; trying again: %r", error)
                self.error = in_words(error)
                await anyio.sleep(LOOK_AGAIN_SECONDS)

    async def _step(self) -> int:
        """Confirm what is done now. Return the sequence number up to which `calliope:keys` was read."""
        shared = self._shared
        await shared.catch_up()
        through, undone = shared.through, set(shared.ledger.undone.get(self._replica_id, ()))
        count = await self._erasures.count()
        if count != self._overwritten:
            await shared.keyring.overwrite_destroyed()
            self._overwritten = count
        if not self._waiting:  # later notices wait for the next round, or a busy cluster would never confirm any
            self._waiting, self._needed = undone, count
        if self._waiting and await self._are_views_done():
            await shared.stream.write(
                [NoticesDone(self._replica_id, some) for some in in_portions(self._waiting)], self._replica_id
            )
            self._waiting = set()
        return through

    async def _are_views_done(self) -> bool:
        await adopt_views(self._journal)
        reports = await personal_views(self._journal)
        erasures = await self._erasures.after(min([self._needed, *[each.erasures for each in reports.values()]]))
        needed = [each for each in erasures if each.number <= self._needed and each.subjects != frozenset()]
        return not views_behind(reports, needed)
