"""Makes the changes with `If-Match` to one key take turns, so that two of them never both rely on the same state.

A change with `observed` cannot be checked and submitted in one step, and neither can the existence of a key. A change
without a condition can still come between the two steps. That does no harm: it is concurrent to the conditional one,
like a change on another node.
"""

from asyncio import Lock
from weakref import WeakValueDictionary

from aiohttp import web


class ConditionalChanges:
    """A lock for each key, as long as a request holds it or waits for it."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, Lock] = WeakValueDictionary()

    def turn(self, key: str) -> Lock:
        """Return the lock of a key. Hold it until the change is durable here, but not while other replicas answer."""
        return self._locks.setdefault(key, Lock())


CONDITIONAL = web.AppKey("conditional", ConditionalChanges)
