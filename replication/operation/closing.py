"""Decides whether a node that closes does its last upkeep.

That upkeep only saves the next run some work, so an outage of the journal's server must not delay the close. A deadline
around it would not help, because closing waits for each write that the store has accepted. A read can be cancelled, so
the node reads first.
"""

import logging
from contextlib import suppress

import anyio

from calliope.errors import JournalError
from calliope.stores.store import Store
from replication.keys.states.old_forgetting import NOTICE

ANSWER_SECONDS = 2.0
"""How long the server may take for that read, which may need a new connection."""

_log = logging.getLogger("calliope.replication")


async def is_available(store: Store) -> bool:
    """Return whether the server of a store answers promptly; True for a store without a server."""
    if not store.is_on_server:
        return True
    with anyio.move_on_after(ANSWER_SECONDS), suppress(JournalError):
        await store.load_state(NOTICE)  # any small state would do; each start reads this one too
        return True
    _log.info("the journal's server is unavailable, so the upkeep before closing is left to the next run")
    return False
