"""Lets a rebuild go on after a stop, a kill or a lost connection.

A copy has its own offset and lineage, as every view has, and a fingerprint of all else on which its rows depend.
In doubt the rebuild starts from zero.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, cast

from calliope.domain.projections.copies import KeptCopy, Resumable, UnusableCopyError
from calliope.domain.projections.errors import ProjectionError
from calliope.domain.projections.parts import ProjectionParts
from calliope.domain.projections.stored_view import StoredView
from calliope.domain.projections.target import Target
from calliope.domain.reacting.stop import Stop
from calliope.stores.postgres.client.outages import causes_of, says_disconnected
from calliope.stores.restoring import last_restore

_logger = logging.getLogger(__name__)


@asynccontextmanager
async def resuming(parts: ProjectionParts[Any], stop: Stop) -> AsyncIterator[Target[Any]]:
    """Provide the copy of an interrupted rebuild, or an empty one. An error or a parked event deletes it."""
    # After a deployment is taken back, the old version may heed no erasures, and so would never delete the copy.
    view, kept = parts.view, KeptCopy(await _facts(parts), stays=not parts.selection.may_keep_personal_data)
    if not kept.stays:
        kept.obstacle += "; a stop deletes one with personal data"
    async with cast(Resumable, view.target)._resuming(view.name, kept) as copy:  # noqa: SLF001 - not for users
        try:
            if offset := await _checked_offset(StoredView(view.name, view.version, copy, parts.selection)):
                _logger.info("%s continues its rebuild after position %d", parts.log.title, offset)
            else:
                _logger.info("%s starts its rebuild from zero, because %s", parts.log.title, kept.obstacle)
            yield copy
        except Exception as error:
            kept.stays &= parts.outages.is_outage(error)
            raise
        kept.stays &= stop.requested


async def despite_lost_connections[T](parts: ProjectionParts[Any], work: Callable[[], Awaitable[T]]) -> T:
    """Return the result of a rebuild or a check. Repeat it after a loss that its batches cannot wait out."""
    await parts.journal.head()
    await parts.view.read()  # what is unavailable from the start is an error
    while True:
        try:
            return await parts.journal.store.tail.setbacks.restart(work)
        except Exception as error:
            if any(isinstance(each, UnusableCopyError) for each in (error, error.__cause__)):
                _logger.info("%s", error.__cause__ or error)
            elif not isinstance(error, ProjectionError) and any(map(says_disconnected, causes_of(error))):
                await parts.outages.wait(error)
            else:
                raise


async def _checked_offset(copy: StoredView[Any]) -> int:
    offset, lineage = await copy.read()
    if lineage.is_disordered:
        raise UnusableCopyError(copy.name, "it has concurrent events")
    if offset and not await copy.is_usable():
        raise UnusableCopyError(copy.name, "the journal lacks events of its copy, as after a restore")
    return offset


async def _facts(parts: ProjectionParts[Any]) -> dict[str, object]:
    await parts.log.load()
    selection = parts.selection
    events = selection.knowledge, sorted(selection.tags), selection.prefix, selection.skips_removed, parts.after
    return {
        "its version has changed": parts.view.version,
        "it selects other events": events,
        "the journal was restored": (await last_restore(parts.journal.store)).name,
        "an event was skipped": sorted(parts.log.skipped),
        "a person was forgotten": selection.erasures and await selection.erasures.count(),
    }
