"""`ExpiryChange`: sets or removes the expiry time of a key, together with an update or a deletion of that key.

Both are prepared without an await between them. So they share a commit, and no other call on this replica can come in
between: a kill leaves both or neither, and a deletion removes exactly the time that was set before it.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from crdts import LWWMap
from replication.keys.states.key_state import KeyState

RegisterChange = Callable[[LWWMap[str, Any]], None]
"""Writes to a register of expiry times; see `expiry_times.py`."""


class ExpiryChange(NamedTuple):
    """What happens to the expiry time of a key. `ExpiryWrites` makes these.

    Attributes:
        register: the hidden key that holds the time.
        plan: takes the state of the register, and returns its change; None if it needs none. It is called before the
            key is changed, so if it raises, nothing is written. The change that it returns must not raise.
        needs_change: whether the time stays as it is if the key does not change.
    """

    register: str
    plan: Callable[[KeyState], RegisterChange | None]
    needs_change: bool = False


class OtherExpiryError(Exception):
    """A key has another time than the caller has checked, perhaps one that is not durable yet. Nothing was prepared."""
