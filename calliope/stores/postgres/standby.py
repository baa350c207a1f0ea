"""`wait_for_standby`: call it before you conclude from a missing event that the journal has lost it.

A standby may not have received the event yet. That counts as an outage: the caller waits as long as for a server that
cannot be reached, and then gets the same class of error. This module imports no driver, and accepts every store.
"""

import logging
from collections.abc import Awaitable, Callable

import anyio

from calliope.errors import StorageError
from calliope.stores.protocol import head_of
from calliope.stores.retry import Pauses
from calliope.stores.store import Store

SILENT_SECONDS = 2.0
"""How long a wait lasts before it is logged. Every standby is a moment behind."""

_logger = logging.getLogger(__name__)


async def is_on_standby(store: Store) -> bool:
    """Return whether a store has found no primary, so that a write would wait for one."""
    return store.standby is not None and await store.standby.is_in_use()


async def wait_for_standby(store: Store, has_arrived: Callable[[], Awaitable[bool]], title: str) -> None:
    """Return when an event has arrived, or when the store does not read from a standby. `title` names the caller.

    Raises:
        StorageError: the standby still lacks the event after the URL's `timeout`.
    """
    if (standby := store.standby) is None:
        return
    pauses, has_warned = Pauses(standby.timeout), False
    while not await has_arrived() and await standby.is_in_use():
        reason = (
            f"an event that the standby at {standby.shown} lacks. Let the standby catch up, or connect to the primary;"
            " if the primary is lost, promote the standby"
        )
        if pauses.over:
            raise StorageError(f"{title} needs {reason}")
        if not has_warned and pauses.passed >= SILENT_SECONDS:
            has_warned = True
            _logger.warning("%s waits for %s", title, reason)
        await anyio.sleep(pauses.next_seconds())


async def head_after_standby(store: Store, position: int, title: str) -> int:
    """Return the highest position. If it is below `position`, call `wait_for_standby` first."""

    async def has_arrived() -> bool:
        return position <= await head_of(store)

    if position <= (head := await head_of(store)):
        return head
    await wait_for_standby(store, has_arrived, title)
    return await head_of(store)
