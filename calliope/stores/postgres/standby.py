"""`wait_for_standby`: call it before you conclude from a missing event that the journal has lost it.

A standby may not have received the event yet. That counts as an outage: the caller waits as long as for a server that
cannot be reached, and then gets the same class of error. This module imports no driver, and accepts every store.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import anyio

from calliope.errors import StorageError
from calliope.stores.protocol import EventStore, head_of
from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.retry import Pauses

SILENT_SECONDS = 2.0
"""How long a wait lasts before it is logged. Every standby is a moment behind."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Standby:
    """The attribute `standby` of a store that may read from one.

    Attributes:
        is_in_use: returns whether reads go to a standby. It first moves them to a primary, if it finds one.
        shown: the URL without a password.
        timeout: how many seconds to wait.
    """

    is_in_use: Callable[[], Awaitable[bool]]
    shown: str
    timeout: float


def _standby_of(store: EventStore) -> Standby | None:
    while isinstance(store, ReadOnlyStore):
        store = store.wrapped
    return standby if isinstance(standby := getattr(store, "standby", None), Standby) else None


async def is_on_standby(store: EventStore) -> bool:
    """Return whether a store has found no primary, so that a write would wait for one."""
    return (standby := _standby_of(store)) is not None and await standby.is_in_use()


async def wait_for_standby(store: EventStore, has_arrived: Callable[[], Awaitable[bool]], title: str) -> None:
    """Return when an event has arrived, or when the store does not read from a standby. `title` names the caller.

    Raises:
        StorageError: the standby still lacks the event after the URL's `timeout`.
    """
    if (standby := _standby_of(store)) is None:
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


async def head_after_standby(store: EventStore, position: int, title: str) -> int:
    """Return the highest position. If it is below `position`, call `wait_for_standby` first."""

    async def has_arrived() -> bool:
        return position <= await head_of(store)

    if position <= (head := await head_of(store)):
        return head
    await wait_for_standby(store, has_arrived, title)
    return await head_of(store)
