"""Exports the states of all keys, page by page, for a replica that is new or was absent for long.

The states of a page contain everything that the log contained when the page was made. So they also contain everything
up to the cut at which the snapshot began. `snapshots.py` merges them on the other replica.
"""

from typing import NamedTuple

from calliope.stores.replica_store import StoredState
from replication.keys.checkpoints import Checkpoints
from replication.keys.key_space import KeySpace
from replication.keys.states.large_states import encoded

PAGE_STATES = 256
"""How many states to read at once."""

STATES_BEHIND_MAX = 1_024
"""If the stored states of more keys than this lack operations, a snapshot begins with a checkpoint."""


class ExportedStates(NamedTuple):
    """A page of states.

    Attributes:
        states: the states, in the order of their keys.
        after_key: the last key of the page.
        complete: whether this is the last page.
    """

    states: list[StoredState]
    after_key: str
    complete: bool


async def exported_states(keys: KeySpace, checkpoints: Checkpoints, after_key: str, bytes_max: int) -> ExportedStates:
    """Return about `bytes_max` bytes of states of the keys after a key, and at least one state if there is any.

    They contain everything that is in the log now.
    """
    await keys.reach()
    if not after_key and len(keys.behind) > STATES_BEHIND_MAX:
        await checkpoints.checkpoint()
    async with checkpoints.lock:
        return await _page(keys, after_key, bytes_max)


async def _page(keys: KeySpace, after_key: str, bytes_max: int) -> ExportedStates:
    found: list[StoredState] = []
    byte_count = 0
    behind = sorted(key for key in keys.behind if key > after_key)
    while True:
        stored = await keys.store.states(after=after_key, limit=PAGE_STATES)
        is_last = len(stored) < PAGE_STATES
        through = None if is_last else stored[-1].key
        by_key = {state.key: state for state in stored}
        fresh = [key for key in behind if key > after_key and (through is None or key <= through)]
        for key in sorted(by_key.keys() | set(fresh)):
            if byte_count >= bytes_max:
                return ExportedStates(found, after_key, complete=False)
            state = await encoded(await keys.look(key)) if key in keys.behind else by_key[key]
            if not state.is_absent:
                found.append(state)
                byte_count += len(state.body) + len(key)
            after_key = key
        if is_last:
            return ExportedStates(found, after_key, complete=True)
