"""`CopyFeed`: fills the copy of a rebuild, and gives the copy up if it may have an event that was skipped meanwhile.

The workers of the old view can park an event that the copy already has. No attempt of the rebuild keeps a skip of
that event away, so the rebuild must start again for the skip to hold.
"""

from calliope.domain.projections.copies import UnusableCopyError
from calliope.domain.projections.feed import Feed
from calliope.domain.projections.stored_view import StoredView
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.parked import Parked


class CopyFeed[View]:
    """The feed of a rebuild's copy.

    Args:
        feed: has not handled an event yet.
        copy: the view that it fills.
        log: the projection's log.
    """

    def __init__(self, feed: Feed[View], copy: StoredView[View], log: FollowerLog) -> None:
        self._feed, self._copy, self._log = feed, copy, log
        self._left_out = set(log.skipped)  # the skips that were known before the copy reached their events

    async def catch_up(self, until: int) -> Parked | None:
        """See `Feed.catch_up`.

        Raises:
            UnusableCopyError: the copy may have a skipped event.
        """
        await self._check_skips()
        if (parked := await self._feed.catch_up(until)) is None:
            await self._check_skips()
        return parked

    async def _check_skips(self) -> None:
        await self._log.load()
        if new := self._log.skipped - self._left_out:
            if min(new) <= await self._copy.target.offset(self._copy.name):
                raise UnusableCopyError(self._copy.name, f"the event at position {min(new)} was skipped")
            self._left_out |= new
