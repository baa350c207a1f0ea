"""Keeps processes in memory. They are loaded when something happens to them, and removed when there are too many."""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Container, Iterable
from itertools import islice

from calliope.domain.processes.instance import ProcessInstance

PROCESSES_CACHED_MAX = 16_384
"""The maximum number of processes in memory, not counting those that are in use."""


class ProcessInstances[State, Event]:
    """A cache of processes by id.

    Args:
        make: returns an empty process for an id.
        generation: returns a number; when it changes, processes in memory are outdated.
        refresh: does what `generation` would otherwise have to wait for.
    """

    def __init__(
        self,
        make: Callable[[str], ProcessInstance[State, Event]],
        generation: Callable[[], int] = int,
        refresh: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._refresh = refresh
        self._make = make
        self._generation = generation
        self._made_in: int | None = None
        self._cached: OrderedDict[str, ProcessInstance[State, Event]] = OrderedDict()
        self._outdated: set[str] = set()

    async def prepare(self) -> None:
        """Do what `known` and `trim` would otherwise have to wait for."""
        if self._refresh is not None:
            await self._refresh()

    def known(self, process_ids: Iterable[str]) -> dict[str, ProcessInstance[State, Event]]:
        """Return those of these processes that are in memory and need no check by `get`, by id."""
        self._note_generation()
        found: dict[str, ProcessInstance[State, Event]] = {}
        for process_id in process_ids:
            instance = self._cached.get(process_id)
            if (
                instance is not None
                and instance.sequence_number
                and not instance.completed
                and process_id not in self._outdated
            ):
                self._cached.move_to_end(process_id)
                found[process_id] = instance
        return found

    async def get(self, process_id: str) -> ProcessInstance[State, Event]:
        """Return a process with everything that this program knows of its stream."""
        await self._drop_if_deleted(process_id)
        await self.prepare()
        generation = self._note_generation()
        instance = self._cached.get(process_id)
        if instance is None:
            instance = self._cached[process_id] = self._make(process_id)
        self._cached.move_to_end(process_id)
        if instance.sequence_number == 0:  # it is new, or another task is still loading it
            await instance.load()
        if process_id in self._outdated:  # a delivery may be using this object, so it cannot be replaced
            await instance.take_state_of(self._make(process_id))
            if generation == self._made_in:
                self._outdated.discard(process_id)
        return instance

    async def current(self, process_id: str) -> ProcessInstance[State, Event]:
        """Return a process with everything that its stream holds now."""
        instance = await self.get(process_id)
        await instance.refresh()
        return instance

    def trim(self, used: Container[str]) -> None:
        """Remove outdated processes, and those that were not used for the longest time, except for those in use."""
        self._note_generation()
        excess = max(len(self._cached) - PROCESSES_CACHED_MAX, 0)
        for process_id in [key for key in {*self._outdated, *islice(self._cached, excess)} if key not in used]:
            del self._cached[process_id]
            self._outdated.discard(process_id)

    async def _drop_if_deleted(self, process_id: str) -> None:
        """Remove a finished process whose stream `Retention` has deleted: its next event starts a new process."""
        instance = self._cached.get(process_id)
        if instance is not None and instance.completed and not instance.is_open:
            is_deleted = instance.sequence_number > await instance.stream.version()
            if is_deleted and self._cached.get(process_id) is instance:
                del self._cached[process_id]
                self._outdated.discard(process_id)

    def _note_generation(self) -> int:
        generation = self._generation()
        if generation != self._made_in:
            self._outdated, self._made_in = set(self._cached), generation
        return generation
