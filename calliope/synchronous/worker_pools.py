"""Gives a thread its own pool of anyio's workers, in a process that gevent has patched.

Since 4.17, anyio shares one pool among all event loops. Under gevent, a worker is a greenlet of the thread that started
it. Another thread cannot wake it, and it dies with its thread. A second loop that got such a worker would hang or fail.
anyio has no setting for this, so this module replaces the private variable that holds the pool.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any

_pools: dict[object, Any] = {}
"""The pools by gevent's hub, of which each thread has one."""


class _PoolOfThread:
    """Acts as the pool of the calling thread. The application's threads keep anyio's shared pool."""

    def __init__(self, shared: object) -> None:
        self._shared = shared

    def __getattr__(self, name: str) -> Any:
        return getattr(_pools.get(import_module("gevent").get_hub(), self._shared), name)


@contextmanager
def own_worker_pool() -> Iterator[None]:
    """Let the loops of this thread use only workers of this thread, and tell those to stop after the block."""
    backend = vars(import_module("anyio._backends._asyncio"))
    if "_threadpool" not in backend:  # before 4.17, each loop has its own workers
        yield
        return
    if not isinstance(shared := backend["_threadpool"], _PoolOfThread):  # anyio resets it in a forked child
        backend["_threadpool"] = _PoolOfThread(shared)
    gevent = import_module("gevent")
    hub = gevent.get_hub()
    _pools[hub] = backend["WorkerThreadPool"]()
    try:
        yield
    finally:
        gevent.spawn(_pools.pop(hub).shutdown)  # in a greenlet, because it would wait for an abandoned call
