"""`Builds`: notices that the database of a view went back to before a rebuild for which the user has asked.

Such a rebuild usually follows a repair of the handlers, and changes neither the offset nor the lineage. So each view
keeps a unique name, its *build*. The rebuild gives it a new one, and the journal notes that the old one is replaced.
Other rebuilds need no note: their cause returns with the old view. A later build sorts after an earlier one, so a
running worker also notices a restore that takes the note along.

The note is a msgpack array of the new build and the view's place.

A view with a replaced build is not rebuilt, because its restore may be meant to undo a bad rebuild.
"""

import logging
from functools import partial

import anyio

from calliope.domain.projections.lineage import OLDER_BUILD
from calliope.domain.projections.sql.places import lasting
from calliope.domain.projections.target import Claimable, InMemory
from calliope.domain.reacting.outages import Outages
from calliope.journal import Journal
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType, decode_plain, encode_plain

WATCH_SECONDS = 15.0
"""How often a worker checks the build and the tables of its view."""

ANSWER_SECONDS = 30.0
"""How long such a check may take. The next one may get a connection that is not silent."""

_REPLACED = StoredType("calliope.replaced-build", 1)

_OLD_BUILD = (
    "projection %r has a view from before a rebuild(), as after a restore of its database, so its rows may be those of"
    " earlier handlers. Call rebuild() again"
)

_OF_EARLIER_RELEASE = (
    "projection %r continues a view of 0.3.0 or earlier. Those releases did not notice every restore. If the journal or"
    " the view was ever restored, or has lost writes in a failover, rebuild the view. Its next event ends this warning"
)

_NO_BUILD = (
    "projection %r is rebuilt, but its target keeps no sign of that. If you restore an earlier backup of its view, call"
    " rebuild() again. If the target has `lineage`, raise the projection's version instead, which does that for you"
)

_logger = logging.getLogger(__name__)


class Builds:
    """The builds of one projection's view. A target that is not `Claimable` has none, so its rebuild warns."""

    def __init__(self, journal: Journal, name: str, target: object) -> None:
        self._journal, self._name = journal, name
        self._target = target if isinstance(target, Claimable) else None
        self._is_in_memory = isinstance(target, InMemory)
        self._newest = ""
        self._has_warned = self._was_older = False

    async def check(self, *, is_claimed: bool = True) -> None:
        """Log a warning if the view has a replaced build, once for each time that this happens.

        If the view has just been claimed and is empty, it gets a new build instead.
        """
        if (target := self._target) is None:
            return
        newest, build = self._newest, await target.build(self._name)
        if not await self._is_replaced(build):
            self._newest, self._has_warned = max(self._newest, build), False
        elif await target.offset(self._name) == 0:
            if is_claimed:
                self._newest = await target.renew_build(self._name)
        # Compare again, because a worker may just have rebuilt the view.
        elif build == await target.build(self._name) and newest == self._newest and not self._has_warned:
            self._has_warned = True
            _logger.warning(_OLD_BUILD, self._name)

    async def warn_if_older(self) -> None:
        """Log once that the view has events and no build. Call this before its next batch gives it one."""
        if (target := self._target) is not None:
            is_older = not await target.build(self._name) and await target.offset(self._name) > 0
            if is_older and not self._was_older:
                _logger.warning(_OF_EARLIER_RELEASE, self._name)
            self._was_older = is_older

    async def watch(self, lane: anyio.Lock) -> None:
        """Check the build and the tables until cancelled. `lane` is locked during a batch."""
        while self._target is not None:
            await anyio.sleep(WATCH_SECONDS)
            # Wait for a running batch, which may have the engine's only connection. Then release the lock, so that
            # a check without an answer stops no batch.
            async with lane:
                pass
            try:
                with anyio.fail_after(ANSWER_SECONDS):
                    await self.check(is_claimed=False)
                    await self._target.check_tables(self._name)
            except Exception as error:  # the feed deals with a view or a journal that is away or broken
                _logger.debug("projection %r cannot look at its build: %s", self._name, type(error).__name__)

    async def note_switch(self, outages: Outages, *, is_requested: bool) -> None:
        """Record that the view was rebuilt. The caller has the turn to rebuild it."""
        if (target := self._target) is None:
            if is_requested and not self._is_in_memory:
                _logger.warning(_NO_BUILD, self._name)
            return
        build = await outages.through(partial(target.build, self._name))
        if is_requested or await outages.through(partial(self._is_replaced, build)):
            # Before the note, so that no worker warns falsely.
            self._newest = await outages.through(partial(target.renew_build, self._name))
            await outages.through(partial(self._note, build, await outages.through(target.locate)))
            self._has_warned = False

    async def _note(self, build: str, place: str) -> None:
        """Note that a build is replaced. So are its earlier successors in this place, which a restore has undone."""
        store, where, replaced = self._journal.store, ascii(lasting(place)) if place else "", [build]
        while where and (found := await store.load_snapshot(self._note_id(replaced[-1]), through=0)) and found.payload:
            successor, there = decode_plain(found.payload)
            if there != where or not replaced[-1] < successor < self._newest:
                break
            replaced.append(successor)
        payload = encode_plain([self._newest, where])
        for each in reversed(replaced):  # so that a repetition finds the rest
            await store.save_snapshot(StoredSnapshot(self._note_id(each), 0, _REPLACED, self._journal.now(), payload))

    async def _is_replaced(self, build: str) -> bool:
        if build < self._newest:
            return True
        return await self._journal.store.load_snapshot(self._note_id(build), through=0) is not None

    def _note_id(self, build: str) -> str:
        return f"calliope:replaced-build:{'' if build == OLDER_BUILD else build}:{self._name}"
