"""Checks and decodes the states that another replica has sent."""

from collections.abc import Sequence

from anyio.lowlevel import checkpoint

from calliope.limits import STREAM_ID_BYTES_MAX, checked_text
from calliope.stores.replica_store import StoredState
from replication.errors import MalformedStateError
from replication.keys.states.key_state import KeyState
from replication.keys.states.large_states import decoded
from replication.keys.states.opaque import version_of
from replication.keys.states.record import decode_record

STATES_AT_A_STRETCH = 64
"""How many states to decode or merge before other tasks get a turn: a few milliseconds."""

NOBODY = "~"
"""The log id for states that are only checked and never written to."""


async def check_states(states: Sequence[StoredState]) -> None:
    """Check that states of another replica can be decoded.

    Raises:
        MalformedStateError: one of them is invalid.
    """
    for number, state in enumerate(states, 1):
        _check_key(state)
        record = decode_record(state.key, state.body)
        # `KeyState.load` refuses no single state that has a version: what it cannot decode, it keeps as it is.
        if record.unread or len(record.types) != 1 or not version_of(record.types[0]):
            await decoded(NOBODY, state)
        await give_way_after(number)


async def checked_state(log_id: str, stored: StoredState) -> KeyState:
    """Return a state of another replica.

    Raises:
        MalformedStateError: the state or its key is invalid.
    """
    _check_key(stored)
    return await decoded(log_id, stored)


async def give_way_after(state_count: int) -> None:
    """Let other tasks run after every few states."""
    if state_count % STATES_AT_A_STRETCH == 0:
        await checkpoint()


def _check_key(stored: StoredState) -> None:
    try:
        checked_text("the key", stored.key, STREAM_ID_BYTES_MAX)
    except (TypeError, ValueError) as error:
        raise MalformedStateError(str(stored.key), str(error)) from error
