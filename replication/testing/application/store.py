"""`ObservedStore`: the journal of a machine. It reports each commit, so that a fault can fall between two of them."""

import copy
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Literal

import anyio

from calliope.stores.log_tail import LogTail
from calliope.stores.memory import MemoryStore
from calliope.stores.notes import kind_of
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.tail import Tail
from calliope.stores.versioned import LogEntry
from crdts import VersionVector

Content = Literal["replicated", "local", "offset"]
"""What a commit stores: changes that peers receive, plain events, or how far a worker has got."""

Moment = Literal["before", "after", "received"]
"""Before or after a commit of the node itself, or after it has stored changes of a peer."""

_CANCELLATION_SECONDS = 0.001


def _observed(write: Callable[..., Awaitable[Any]], content: Content) -> Any:
    async def method(store: ObservedStore, *arguments: Any, **named: Any) -> Any:
        return await store.commit(partial(write, store, *arguments, **named), content)

    return method


class ObservedStore(MemoryStore):
    """A journal in memory that awaits a function at each `Moment`. That function may crash the machine."""

    def __init__(self, observe: Callable[[Moment, Content], Awaitable[None]]) -> None:
        super().__init__()
        # `copy_of` shares a plain function. Of a method, it would copy the object.
        self._observe: Callable[[Moment, Content], Awaitable[None]] = lambda *report: observe(*report)

    append = _observed(MemoryStore.append, "local")
    append_jointly = _observed(MemoryStore.append_jointly, "local")
    append_replicated = _observed(MemoryStore.append_replicated, "replicated")
    append_operations = _observed(MemoryStore.append_operations, "replicated")
    append_mixed = _observed(MemoryStore.append_mixed, "replicated")

    async def save_snapshot(self, snapshot: StoredSnapshot) -> None:
        """Save a snapshot. Only an offset counts as a commit: caches and leases are no work of the application."""
        save = partial(super().save_snapshot, snapshot)
        await (self.commit(save, "offset") if kind_of(snapshot.snapshot_id).is_place else save())

    async def receive(self, entries: Sequence[LogEntry], *, snapshot: VersionVector | None = None) -> None:
        """Store entries of other replicas."""
        await super().receive(entries, snapshot=snapshot)
        if not self._closed:
            await self._observe("received", "replicated")

    async def commit[T](self, write: Callable[[], Awaitable[T]], content: Content) -> T:
        """Make a commit between its two reports."""
        await self._report("before", content)
        result = await write()
        await self._report("after", content)
        return result

    async def _report(self, moment: Moment, content: Content) -> None:
        if self._closed:
            return
        await self._observe(moment, content)
        await self._stop_if_crashed()

    async def _stop_if_crashed(self) -> None:
        if self._closed:
            # A dead process handles no error, so let the cancellation reach the writer first.
            await anyio.sleep(_CANCELLATION_SECONDS)
            self._check_open()


def copy_of[Store: MemoryStore](store: Store) -> Store:
    """Return an open store with the contents of a closed one."""
    anew = {id(store.tail): Tail(store.tail.position), id(store.log_tail): LogTail(store.log_tail.position)}
    # Records and entries never change, and copying them would make each restart slower than the one before.
    shared = {id(each): each for each in (*store._records, *store._log._entries)}  # noqa: SLF001 - not for users
    copied = copy.deepcopy(store, {**anew, **shared, id(store._loop): None})  # noqa: SLF001 - not for users
    copied._closed = False  # noqa: SLF001 - not for users
    return copied
