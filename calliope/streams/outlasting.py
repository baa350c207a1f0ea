"""`outlasting`: lets a live query wait for an unavailable server, however long that takes.

A query that has read everything waits anyway, because the store's listener connects again by itself. This is for one
that needs a page, an encryption key or the check of its bookmark. Other storage errors still end the query: a file that
was replaced does not come back.
"""

import logging
from collections.abc import Awaitable, Callable
from weakref import WeakSet

import anyio

from calliope.errors import StorageError
from calliope.stores.postgres.client.outages import causes_of, says_disconnected
from calliope.stores.retry import UnavailableError
from calliope.stores.tail import Tail

OUTAGE_SECONDS = 0.5
"""The pause after a read that has waited in vain for the server."""

_reported = WeakSet[Tail]()
"""The journals whose outage is in the log. A thousand live queries must not log it a thousand times."""

_logger = logging.getLogger(__name__)


async def outlasting[T](tail: Tail, read: Callable[[], Awaitable[T]]) -> T:
    """Return the result of a read of the journal with this tail. Repeat the read while a server is unavailable."""
    has_reported = False
    try:
        while True:
            try:
                return await read()
            except StorageError as error:
                if not any(isinstance(each, UnavailableError) or says_disconnected(each) for each in causes_of(error)):
                    raise
                if tail not in _reported:
                    _reported.add(tail)
                    has_reported = True
                    _logger.warning("a live query waits because of an outage: %s: %s", type(error).__name__, error)
            await anyio.sleep(OUTAGE_SECONDS)
    finally:
        if has_reported:
            _reported.discard(tail)
