"""Encode, decode and merge the states of keys, large ones in a worker thread.

A state of a million elements takes a tenth of a second to encode and a second to decode. Other keys go on meanwhile.
"""

from collections.abc import Callable

from calliope.runtime.threads import run_in_thread
from calliope.stores.replica_store import StoredState
from replication.keys.states.key_state import KeyState

LARGE_BYTES = 256 * 1024
"""From this size on, a state is encoded, decoded and merged in a thread."""


async def encoded(state: KeyState) -> StoredState:
    """Return the durable state of a key, as it is now, in its stored form."""
    if state.byte_count < LARGE_BYTES:
        return state.store()
    copied, byte_count = state.copy(), state.byte_count
    stored = await run_in_thread(copied.store)
    state.byte_count += copied.byte_count - byte_count
    return stored


async def decoded(log_id: str, stored: StoredState) -> KeyState:
    """Return a stored state.

    Raises:
        MalformedStateError: the bytes are not a valid state.
    """
    return await _run(len(stored.body), lambda: KeyState.load(stored.key, log_id, stored))


async def merged(state: KeyState, other: KeyState) -> StoredState:
    """Merge a state into another one, which no other task uses, and return the result in its stored form.

    Raises:
        MalformedStateError: the states do not fit.
    """

    def merge() -> StoredState:
        state.merge(other)
        return state.store()

    return await _run(state.byte_count + other.byte_count, merge)


async def _run[T](byte_count: int, function: Callable[[], T]) -> T:
    return function() if byte_count < LARGE_BYTES else await run_in_thread(function)
