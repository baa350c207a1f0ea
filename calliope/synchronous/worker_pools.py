"""Gives a thread its own pool of anyio's workers, in a process that gevent has patched.

anyio shares one pool among all event loops. Under gevent, a worker is a greenlet of the thread that started
it. Another thread cannot wake it, and it dies with its thread. A second loop that got such a worker would hang or fail.
anyio has no setting for this, so this module replaces the private variable that holds the pool.
If anyio renames it, the first loop of a process still works, and further loops are refused.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any

lazy import gevent

_UNKNOWN_POOL = (
    "under gevent, a second SyncJournal or background loop would hang: this version of anyio has no"
    " `anyio._backends._asyncio._threadpool`, which Calliope replaces to give each loop its own worker threads."
    " Nothing was opened. Upgrade Calliope, install anyio 4.17, or keep one SyncJournal open in each process"
)

_pools: dict[object, Any] = {}
"""The pools by gevent's hub, of which each thread has one."""

_first_loops: dict[int, object] = {}
"""By process id, the loop that uses a pool which could not be replaced. Its workers stay in that pool after its end."""


class _PoolOfThread:
    """Acts as the pool of the calling thread. The application's threads keep anyio's shared pool."""

    def __init__(self, shared: object) -> None:
        self.shared = shared

    def __getattr__(self, name: str) -> Any:
        return getattr(_pools.get(gevent.get_hub(), self.shared), name)


@contextmanager
def own_worker_pool() -> Iterator[None]:
    """Let the loops of this thread use only workers of this thread, and tell those to stop after the block.

    Raises:
        RuntimeError: anyio's pool is not found, and another loop of this process has used it.
    """
    backend = vars(import_module("anyio._backends._asyncio"))
    if "_threadpool" not in backend:
        if _first_loops.setdefault(os.getpid(), this := object()) is not this:
            raise RuntimeError(_UNKNOWN_POOL)
        yield
        return
    if not isinstance(shared := backend["_threadpool"], _PoolOfThread):  # anyio resets it in a forked child
        backend["_threadpool"] = _PoolOfThread(shared)
    hub = gevent.get_hub()
    _pools[hub] = type(backend["_threadpool"].shared)()
    try:
        yield
    finally:
        gevent.spawn(_pools.pop(hub).shutdown)  # in a greenlet, because it would wait for an abandoned call
